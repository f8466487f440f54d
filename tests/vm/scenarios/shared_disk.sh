# A server with a watchdog mounts a shared disk. /fence names its fencing device, and /fault what happens then.
# shellcheck shell=sh
# shellcheck source=/dev/null
. /common.sh
fence=$(cat /fence)
export fence others=lala
mke2fs /dev/vda > /dev/null
server '[[group.resource]]
name = "disk"
type = "disk"
device = "/dev/vda"
mount = "/srv/disk"
mount_options = ["errors=remount-ro"]
fsck = false
stop_timeout = "3s"

[[fence]]
name = "dog"
kind = "watchdog"

[[fence]]
name = "outlet"
kind = "script"
program = "/bin/false"' && runs || return

case $(cat /fault) in
  quorum-loss)
    token=$(tasuki cluster token --server lala | head -n 1)
    tasuki --data /run/lala cluster join 127.1.1.1 --server lala --token "$token" || return
    tasuki --data /run/lala guard > /run/lala.log 2>&1 &
    until tasuki cluster status --json | grep -q '"voters_up": 2'; do sleep 1; done
    mark now
    kill -KILL $!
    until grep 'isolated what runs' /run/guard.log; do sleep 0.2; done
    ;;
  held-at-exit)
    dd if=/dev/zero of=/srv/disk/swap bs=1M count=1 && mkswap /srv/disk/swap && swapon /srv/disk/swap || return
    mark now
    kill -TERM "${guard:?}"
    wait "$guard"
    ;;
  file-system-error)
    echo test > /sys/fs/ext4/vda/trigger_fs_error
    mark "broken $(touch /srv/disk/file 2>&1) $(grep /srv/disk /proc/mounts)"
    until (cd /srv/disk/lost+found && touch file) 2> /dev/null; do sleep 1; done
    kill -TERM "${guard:?}"
    wait "$guard"
    ;;
esac
sleep 8
mark survived
