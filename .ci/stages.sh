# shellcheck shell=bash
# The stages of the tests, which .config/nextest.toml defines. Sourced by .ci/run and .ci/tests.

# `without-root` has no profile of its own: it runs the tests of `waiting` as an ordinary user.
ci_stages=(computing without-root waiting timing chaos other)
whole_stages=(searches scenarios load disk-load seeds upgrades containers machines)

is_stage() { [[ $1 != *" "* && " ${ci_stages[*]} ${whole_stages[*]} " == *" $1 "* ]]; }

usage() {
  printf '%s\n' "usage: $1" "stages: ${ci_stages[*]} ${whole_stages[*]}" >&2
  exit 2
}
