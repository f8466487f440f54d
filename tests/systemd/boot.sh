#!/bin/sh
# Boots a Debian with systemd as its first process, as a machine of its own: in namespaces, a control group and
# a network that nothing else is in. It ends when this script is told to (SIGTERM), and leaves nothing.
#
# usage: boot.sh ROOT CHANGES NAME [FILE=FROM...]
#        ROOT       a Debian with systemd and dbus, as debootstrap makes it; it stays as it is
#        CHANGES    a folder on a file system that overlayfs can write to, for what is changed
#        NAME       its host name. It has no cables yet: who boots it lays them
#        FILE=FROM  what is FROM out here, a program or a device, is /FILE there. A directory lies below what ROOT has
#                   there, and stays as it is
# needs: root, control groups of version 2, overlayfs, unshare, setpriv, ip
set -eu
root=$1 changes=$2
shift 2
top=$(awk '{ for (n = 6; n < NF; n++) if ($n == "-" && $(n + 1) == "cgroup2") { print $5; exit } }' /proc/self/mountinfo)
[ -n "$top" ] || { echo "no control groups of version 2" >&2; exit 1; }
before=$top$(sed -n 's/^0:://p' /proc/self/cgroup)
group=$top/tasuki-systemd-$$
mkdir -p "$changes/upper" "$changes/work" "$changes/root" "$group"

cleared() { [ ! -d "$group" ] || find "$group" -depth -type d -exec rmdir {} + 2>/dev/null; }

echo $$ > "$group/cgroup.procs"
unshare --mount --uts --ipc --net --pid --cgroup --fork --propagation private sh -eu -c '
lower=$1 changes=$2 name=$3
shift 3
mount -t overlay -o "lowerdir=$lower,upperdir=$changes/upper,workdir=$changes/work" overlay "$changes/root"
cd "$changes/root"
ip link set lo up
mount -t proc proc proc
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup sys/fs/cgroup
mount -t tmpfs -o mode=755 run run
mount -t tmpfs -o mode=755 dev dev
mkdir dev/pts dev/shm
for node in null zero full random urandom tty; do : > dev/$node; mount --bind /dev/$node dev/$node; done
mount -t devpts -o newinstance,ptmxmode=0666,mode=620 devpts dev/pts
ln -s pts/ptmx dev/ptmx
ln -s /proc/self/fd dev/fd
for pair; do
    file=${pair%%=*}
    if [ -d "${pair#*=}" ]; then
        own=$changes/over/$file
        mkdir -p "$own/upper" "$own/work"
        mount -t overlay -o "lowerdir=$lower/$file:${pair#*=},upperdir=$own/upper,workdir=$own/work" overlay "$file"
        continue
    fi
    : > "$file"
    mount --bind "${pair#*=}" "$file"
done
# What is the whole kernel'\''s stays as it is.
mount --bind proc/sys proc/sys
mount -o remount,bind,ro proc/sys
cat /proc/sys/kernel/random/uuid > run/boot_id
mount --bind run/boot_id proc/sys/kernel/random/boot_id
[ ! -e proc/sysrq-trigger ] || mount --bind dev/null proc/sysrq-trigger
echo "$name" > etc/hostname
hostname "$name"
pivot_root . mnt
umount -l /mnt
# systemd does this itself on a real machine. Without it, a service with its own mount namespace misses later mounts.
mount --make-rshared /
export container=tasuki PATH=/usr/sbin:/usr/bin:/sbin:/bin
exec setpriv --bounding-set=-sys_time,-sys_module,-sys_rawio,-syslog /lib/systemd/systemd --show-status=no
' sh "$root" "$changes" "$@" </dev/null &
outside=$!
echo $$ > "$before/cgroup.procs"
until first=$(cat /proc/$outside/task/$outside/children) && [ -n "$first" ]; do sleep 0.1; done
# All others end with the first process.
trap 'kill -KILL $first 2>/dev/null || true' TERM INT
echo "machine $first"
wait $outside || wait $outside || true
until cleared; do sleep 0.1; done
