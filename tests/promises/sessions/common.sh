# shellcheck shell=bash
# The functions of every session. `tests/tests/promised_output.rs` runs `SESSION.sh PROGRAM DIRECTORY [PG_BINDIR]` in
# namespaces of its own.
set -eEu
program=$1
cd "$2"
mkdir pinned
export TASUKI_DATA=$PWD/kiki
# The processes in the background must not keep the test's pipes open.
exec >/dev/null
declare -A guards=()
trap 'echo "failed: $BASH_COMMAND, from line ${BASH_LINENO[*]}" >&2; tail -n 15 ./*.log >&2' ERR
trap shut_down EXIT

tasuki() { timeout 180 "$program" "$@"; }

# on SERVER COMMAND…
on() { TASUKI_DATA=$PWD/$1 "${@:2}"; }

# record ARGUMENT…: submits the file `last` as the output of this command. A flag without `=` gets a shape of its own.
record() { { echo "$*"; cat last; } >"$(mktemp pinned/XXXXXX)"; }

pin() { tasuki --json "$@" >last && record "$@"; }

# Pins the first line of a stream.
pin_stream() {
  : >stream
  "$program" --json "$@" >stream 2>stream.log &
  await grep -q '}$' stream
  kill $!
  head -n 1 stream >last
  record "$@"
}

# field NAME: the first value with this name in the last pinned output.
field() { sed -n "s/^ *\"$1\": \"\?\([^\",]*\).*/\1/p" last | head -n 1; }

# Repeats a command until it succeeds.
await() {
  local end=$((SECONDS + 180))
  until "$@" 2>await.log; do
    ((SECONDS < end)) || { echo "timed out: $*" >&2; return 1; }
    sleep 0.2
  done
}

# shows PATTERN ARGUMENT…: whether the JSON matches, without its white space.
shows() { tasuki --json "${@:2}" | tr -d ' \n' | grep -E "$1"; }

# scrape GREP_ARGUMENT…: pins these of kiki's metrics. It fails while one has no series, and so shows no labels.
scrape() {
  local name
  { printf 'GET /metrics HTTP/1.0\r\n\r\n' >&3 && cat <&3; } 3<>/dev/tcp/127.88.1.1/29005 |
    grep -E '^(# TYPE )?tasuki_' | grep -E "$@" >metrics || return
  while read -r _ _ name _; do
    grep -qE "^$name(_bucket)?\{" metrics || { echo "$name has no series" >&2; return 1; }
  done < <(grep '^#' metrics)
}

start() {
  "$program" --data "$PWD/$1" guard --no-power --run "$PWD/run-$1" >>"$1.log" 2>&1 &
  guards[$1]=$!
}

has_ended() { ! kill -0 "${guards[$1]}"; }

# Releases the loop devices and cgroups, which would outlive the namespaces.
shut_down() {
  local server
  tasuki cluster shutdown --yes 2>/dev/null || kill "${guards[@]}" 2>/dev/null || true
  for server in "${!guards[@]}"; do await has_ended "$server"; done
}

# Writes cluster.toml, with three servers and the sections on standard input.
configure() {
  cat >cluster.toml <<END
network = [{ name = "lan", subnet = "127.88.1.0/24", use = ["public", "interconnect", "mirror"] }]
heartbeat = [{ kind = "lan", network = "lan" }]
server = [
  { name = "kiki", addresses = { lan = "127.88.1.1" } },
  { name = "lala", addresses = { lan = "127.88.1.2" } },
  { name = "mimi", addresses = { lan = "127.88.1.3" } },
]
[cluster]
name = "promises"
detect = "3s"
[metrics]
$(cat)
END
}

form() {
  local server
  pin cluster init --config=cluster.toml --server=kiki
  start kiki
  for server in lala mimi; do
    await pin cluster token --server=$server
    on $server pin cluster join 127.88.1.1 --server=$server --token="$(field token)"
    start $server
  done
  await shows '"voters_up":3' status
}
