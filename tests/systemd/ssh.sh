#!/bin/sh
# Stands in for ssh when Ansible manages containers of boot.sh, which have no sshd. The host is the pid of a
# container's systemd.
#
# usage: ssh.sh [OPTION...] PID COMMAND
shift $(($# - 2))
# As ssh reports an unreachable host.
[ -d "/proc/$1" ] || exit 255
exec nsenter --all --target "$1" env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/root sh -c "$2"
