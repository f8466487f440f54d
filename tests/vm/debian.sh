#!/bin/sh
# Makes the disk of a machine that boots systemd, out of packages that this host has installed.
#
# usage: debian.sh IMAGE TASUKI ITEM...
#        TASUKI  the program; tasuki-guard is beside it
#        ITEM    a package, which comes with its dependencies, or the absolute path of a file that no package lists
set -eu
image=$1 tasuki=$2
shift 2
root=$image.root
trap 'rm -rf "$root"' EXIT
"$(dirname "$0")/../systemd/host-root.sh" "$root"
essential=$(dpkg-query -W -f '${Essential} ${Package}\n' | sed -n 's/^yes //p')
named=$(printf '%s\n' "$@" | grep -v ^/)
mkdir -p "$root/usr/bin" "$root/usr/sbin" "$root/usr/lib64"
{
  # shellcheck disable=SC2086 # lists of words
  apt-cache depends --recurse --installed --important $essential systemd dbus gawk $named | grep '^[a-z]' |
    xargs dpkg-query -L 2>/dev/null || true # some alternatives are not installed
  printf '%s\n' /usr/bin/awk /usr/bin/which "$@"
} | grep -E '^/(bin|etc|lib|lib64|sbin|usr|var)/' | grep -vE '^/usr/share/(doc|info|locale|man)/' | cut -c 2- |
  tar -C / -c --no-recursion --ignore-failed-read -T - 2>/dev/null | tar -C "$root" -x --keep-directory-symlink
for program in "$tasuki" "$tasuki-guard"; do
  strip -o "$root/usr/bin/$(basename "$program")" "$program"
done
mkfs.ext4 -q -d "$root" "$image" 2G
