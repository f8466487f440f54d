# shellcheck shell=bash
# A simulated machine shares the host's kernel, so its loop devices and cgroups outlive it. Sourced by .ci/tests.

# The attached loop devices, each with the number that tells this attachment from earlier ones.
loop_devices() {
  local device
  for device in /sys/block/loop*; do
    [ ! -d "$device/loop" ] || echo "/dev/${device##*/} $(cat "$device/diskseq" 2>/dev/null)"
  done
}

# detach_dead_loop_devices FILE: the mirrors' devices that FILE does not list, and whose FUSE server has ended. A mirror's
# backing file has the path `/`. Without its server the kernel cannot name its inode, and the device is useless for good.
detach_dead_loop_devices() {
  local device
  loop_devices | grep -vxFf "$1" | while read -r device _; do
    # An open device cannot pass to another user between the check and the detach.
    # shellcheck disable=SC2016
    timeout 5 bash -c 'exec <"$0" && [[ $(losetup "$0") == "$0: []: (/)"* ]] && losetup --detach "$0"' "$device" ||
      echo "$device was attached during the tests, and stays"
  done
}

# remove_cgroups_of DIRECTORY: the empty cgroups of data directories on its file system, which only the tests may use.
# A cgroup is named after a device and an inode, and a new tmpfs reuses both.
remove_cgroups_of() {
  local device
  device="$(stat -c %D "$1")" || return
  find /sys/fs/cgroup{,/unified}/tasuki{/,-lab-}"$device"-* -depth -type d -delete 2>/dev/null
  return 0
}
