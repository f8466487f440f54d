# shellcheck shell=bash
# The options and the files that the Debian package and the RPM share. Sourced by debian/build.sh and rpm/build.sh:
#
#   build.sh [--program FILE] [--version VERSION] [--to DIRECTORY] [--fast]
#
# Defaults: FILE is the newer of target/release/tasuki and target/dist/tasuki, with tasuki-guard beside it; VERSION is
# the program's; DIRECTORY is target/debian or target/rpm. --fast uses minimal compression, for tests.

root="$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)"
# The files that an upgrade keeps if the operator has edited them.
config_files=(/etc/default/tasuki /etc/needrestart/conf.d/tasuki.conf)
doc=/usr/share/doc/tasuki

fail() { echo "$*" >&2; exit 1; }

require() {
    local tool
    for tool; do command -v "$tool" >/dev/null || fail "$tool is missing"; done
}

# read_options FORMAT [OPTION…]: sets program, guard, version, to and fast. Creates work, a temporary directory.
# shellcheck disable=SC2034 # The callers use them.
read_options() {
    program="$root/target/release/tasuki" version='' to="$root/target/$1" fast=''
    if [ "$root/target/dist/tasuki" -nt "$program" ]; then program="$root/target/dist/tasuki"; fi
    shift
    while [ $# -gt 0 ]; do
        case "$1" in
        --program) program="${2:?--program needs a file}"; shift 2 ;;
        --version) version="${2:?--version needs a version}"; shift 2 ;;
        --to) to="${2:?--to needs a directory}"; shift 2 ;;
        --fast) fast=yes; shift ;;
        *) echo "unknown option: $1" >&2; exit 2 ;;
        esac
    done
    [ -x "$program" ] || fail "there is no program $program: cargo build --release"
    program="$(realpath "$program")"
    guard="$(dirname "$program")/tasuki-guard"
    [ -x "$guard" ] || fail "there is no $guard, which is built with $program"
    [ -n "$version" ] || version="$("$program" --version | cut -d' ' -f2)"
    umask 022
    work="$(mktemp -d)"
    trap 'rm -rf "$work"' EXIT
    tree="$work/tree"
}

# put MODE FILE PATH
put() { install -D -m "$1" "$2" "$tree$3"; }

# put_all MODE DIRECTORY PATH: the files below deploy/DIRECTORY go to PATH/DIRECTORY.
put_all() {
    local file
    (cd "$root/deploy" && find "$2" -type f ! -name '*.pyc') | while read -r file; do
        put "$1" "$root/deploy/$file" "$3/$file"
    done
}

# install_files ZSH_DIRECTORY: fills $tree. Distributions differ in where zsh finds completions.
install_files() {
    local file
    require strip gzip
    put 755 "$program" /usr/bin/tasuki
    # Executed by `tasuki guard`, not by users.
    put 755 "$guard" /usr/lib/tasuki/tasuki-guard
    strip --strip-unneeded "$tree/usr/bin/tasuki" "$tree/usr/lib/tasuki/tasuki-guard"
    put 644 "$root/deploy/package/sysusers" /usr/lib/sysusers.d/tasuki.conf
    put 644 "$root/deploy/package/tmpfiles" /usr/lib/tmpfiles.d/tasuki.conf
    put 644 "$root/deploy/package/default" "${config_files[0]}"
    put 644 "$root/deploy/package/needrestart" "${config_files[1]}"
    for file in "$root"/deploy/systemd/*; do put 644 "$file" "/usr/lib/systemd/system/${file##*/}"; done
    for file in "$root"/deploy/firewalld/*.xml; do put 644 "$file" "/usr/lib/firewalld/services/${file##*/}"; done
    for file in tasuki.rules.yml tasuki.dashboard.json; do
        put 644 "$root/deploy/monitoring/$file" "/usr/share/tasuki/monitoring/$file"
    done
    put_all 755 ocf/resource.d /usr/lib
    put_all 755 oracle /usr/lib/tasuki

    # Files that the program generates.
    "$program" manual --to "$tree/usr/share/man/man8"
    gzip -9n "$tree"/usr/share/man/man8/*.8
    completion bash /usr/share/bash-completion/completions/tasuki
    completion zsh "$1/_tasuki"
    completion fish /usr/share/fish/vendor_completions.d/tasuki.fish
    # Outside the usual PATH, so that they do not shadow the commands of another installed cluster manager.
    PATH=/nonexistent "$program" faces install "$tree/usr/lib/tasuki/faces" --program /usr/bin/tasuki >/dev/null

    install -D -m 644 -t "$tree$doc" "$root"/docs/*.md "$root/CHANGELOG.md"
    for file in "$root"/docs/*/; do install -D -m 644 -t "$tree$doc/$(basename "$file")" "$file"*.md; done
    # The changelog is beside the manual here, not above it.
    sed -i -e 's|](docs/|](|g' -e 's|\.\./CHANGELOG|CHANGELOG|g' "$tree$doc"/*.md "$tree$doc"/*/*.md
    install -D -m 644 -t "$tree$doc/examples" "$root"/deploy/samples/*
    put_all 755 scripts "$doc/examples"
    # The usual permissions, whatever the program's own umask.
    find "$tree" -type d -exec chmod 755 {} +
    chmod 644 "$tree"/usr/share/man/man8/*
}

# completion SHELL PATH
completion() {
    "$program" completion "$1" >"$work/completion"
    put 644 "$work/completion" "$2"
}
