#!/bin/sh
# Makes a root for boot.sh out of this host's packages: a fresh /etc and /var in which nothing is enabled, and Tasuki's
# files where its package puts them. Boot it with `usr=/usr`, and with the programs in `usr/bin`.
#
# usage: host-root.sh ROOT [PATH...]
#        PATH  a file or directory of this host to copy, such as a package's part of /etc
set -eu
deploy=$(cd "$(dirname "$0")/../../deploy" && pwd)
mkdir -p "$1"
cd "$1"
shift
umask 022
chmod 755 .
examples=usr/share/doc/tasuki/examples
mkdir -p dev etc/default etc/systemd/system home mnt opt proc root run srv sys var/lib var/log "$examples"
mkdir -m 1777 tmp var/tmp
ln -s /run var/run
for link in bin lib lib64 sbin; do ln -s "usr/$link" "$link"; done
for name in alternatives group ld.so.cache login.defs nsswitch.conf os-release pam.d passwd protocols security services; do
    [ ! -e "/etc/$name" ] || cp -a "/etc/$name" etc/
done
# cp would leave some of the parents open only to root.
for path; do mkdir -p ".${path%/*}"; done
[ $# = 0 ] || cp -a --parents "$@" .
sed 's/:.*/:*:1::::::/' etc/passwd >etc/shadow
echo "127.0.0.1 localhost" >etc/hosts
# Without this file it is a first boot, which enables every unit.
: >etc/machine-id
# These concern the kernel, which is the host's, or only cost time.
for unit in getty.target proc-sys-fs-binfmt_misc.automount sys-kernel-config.mount sys-kernel-debug.mount \
    sys-kernel-tracing.mount systemd-binfmt.service systemd-journald-audit.socket systemd-logind.service \
    systemd-modules-load.service systemd-random-seed.service systemd-repart.service systemd-sysctl.service \
    systemd-udevd.service systemd-udev-trigger.service; do
    ln -s /dev/null "etc/systemd/system/$unit"
done

install -D -m 644 -t usr/lib/systemd/system "$deploy"/systemd/*
install -D -m 644 "$deploy/package/sysusers" usr/lib/sysusers.d/tasuki.conf
install -D -m 644 "$deploy/package/tmpfiles" usr/lib/tmpfiles.d/tasuki.conf
cp -r "$deploy/scripts" "$deploy"/samples/* "$examples"
[ ! -d "$deploy/ocf" ] || cp -r "$deploy/ocf" usr/lib/
# The host may be busy.
sed -i -e '/^detect *=/d' -e '/^\[cluster\]/a detect = "3s"' "$examples"/*.toml
