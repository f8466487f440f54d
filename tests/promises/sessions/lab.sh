# shellcheck shell=bash source-path=SCRIPTDIR
# The trial cluster.
. "$(dirname "$0")/common.sh"

dir=--dir=$PWD/lab
trap 'tasuki lab down "$dir" 2>/dev/null || true' EXIT

# Runs a lab until it serves, and pins its events up to then.
up() {
  : >events
  "$program" --json "$@" "$dir" >events 2>lab.log &
  await grep -q '"event":"serves"' events
  sed '/"event":"serves"/q' events >last
  record "$@"
}

up lab
pin lab status "$dir"
pin lab down "$dir"
wait
up lab up
pin lab cut mimi public "$dir"
pin lab heal "$dir"
pin lab kill mimi "$dir"
pin lab start mimi "$dir"
