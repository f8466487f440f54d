# shellcheck shell=bash
# The stages of the tests, which .config/nextest.toml defines. Sourced by .ci/run and .ci/tests.

ci_stages=(computing waiting timing chaos other)
whole_stages=(load disk-load seeds upgrades containers machines)

is_stage() { [[ $1 != *" "* && " ${ci_stages[*]} ${whole_stages[*]} " == *" $1 "* ]]; }

usage() {
  printf '%s\n' "usage: $1" "stages: ${ci_stages[*]} ${whole_stages[*]}" >&2
  exit 2
}
