#!/bin/sh
# For an `exec` monitor: checks a file system's usage.
#   space.sh DIRECTORY [PERCENT]     fails above PERCENT (default 90)
set -u
folder="${1:?which folder?}" most="${2:-90}"
used="$(df --output=pcent "$folder" 2>&1)" || { echo "$used"; exit 1; }
used="$(echo "$used" | tail -n 1 | tr -dc 0-9)"
[ "$used" -le "$most" ] && exit 0
echo "$folder: $used % are in use"
exit 1
