#!/bin/sh
# bystanders.sh NAME: sets up something that Tasuki does not manage, and then registers it for the sampler.
# /etc/bystanders defines $archive, $address and the function second_instance.
set -e
# shellcheck source=/dev/null
. /etc/bystanders
registry=/run/bystanders
mkdir -p $registry

# Records this process and its cgroup. $$ would be wrong in a subshell and in a container.
register() {
    read -r pid _ </proc/self/stat
    echo "$pid $(sed -n 's|^0::/||p' /proc/self/cgroup)" >"$registry/$1"
}

case $1 in
instance)
    # It is a service of systemd, except on kiki, where it runs as if started by hand.
    if [ "$(hostname)" = kiki ] && [ "${2:-}" != detached ]; then
        mkdir -p /sys/fs/cgroup/session
        # Only a child may leave the unit's cgroup: systemd attaches the main process again, some time after its fork.
        (echo 0 >/sys/fs/cgroup/session/cgroup.procs && setsid -f sh "$0" instance detached)
        exec sleep infinity
    fi
    mkdir -p /var/lib/second
    cd /var/lib/second
    second_instance
    ;;
shell*)
    # Runs $2 beside a job, closes its output, and stays.
    register "$1"
    (register "job-of-$1" && exec sleep infinity) >/dev/null &
    eval "${2:-}" >&2 || echo failed
    exec >/dev/null
    wait
    ;;
container)
    register container-monitor
    exec unshare --mount --pid --uts --ipc --fork sh "$0" payload
    ;;
payload)
    register container
    # With a root of its own, it holds none of the server's disks.
    mount -t tmpfs container /home
    cd /home
    mkdir usr proc old
    ln -s usr/bin usr/lib usr/lib64 .
    mount --bind /usr usr
    mount -t proc proc proc
    pivot_root . old
    umount --no-mtab --lazy old
    exec sleep infinity
    ;;
mounts)
    mkdir -p "${archive:?}" /mnt/archive
    mount -t tmpfs archive "$archive"
    echo kept >"$archive/data"
    mount --bind "$archive" /mnt/archive
    : >$registry/mounts
    ;;
address)
    # A machine gets its cables after its boot, and its own address must be the first.
    until ip -4 address show public 2>/dev/null | grep -q inet; do sleep 0.2; done
    ip address add "${address:?}/24" dev public
    : >$registry/address
    ;;
esac
