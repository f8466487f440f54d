#!/usr/bin/env bash
# Builds the RPM from existing binaries, and prints its path. ../package/files.sh has the options and the files.
set -euo pipefail
here="$(cd "$(dirname "$0")" && pwd)"
# shellcheck source=deploy/package/files.sh
. "$here/../package/files.sh"
read_options rpm "$@"
require rpmbuild
install_files /usr/share/zsh/site-functions
put 644 "$root/LICENSE" /usr/share/licenses/tasuki/LICENSE

# The package owns its files, and the directories that are named after it.
find "$tree" \( ! -type d -printf '/%P\n' \) -o -printf '%%dir /%P\n' | sort | while read -r entry; do
    case "$entry" in
    %dir*/tasuki | %dir*/tasuki/*) echo "$entry" ;;
    %dir*) ;;
    /usr/share/licenses/*) echo "%license $entry" ;;
    /usr/share/doc/* | /usr/share/man/*) echo "%doc $entry" ;;
    *) if [[ " ${config_files[*]} " == *" $entry "* ]]; then echo "%config(noreplace) $entry"; else echo "$entry"; fi ;;
    esac
done >"$work/files"

payload=w6.xzdio
[ -z "$fast" ] || payload=w1.gzdio
# In an RPM's version, a tilde marks a pre-release and a hyphen is not allowed.
rpmbuild -bb --define "_topdir $work" --define "_binary_payload $payload" --define "tasuki_tree $tree" \
    --define "tasuki_version ${version//-/\~}" --define "tasuki_files $work/files" \
    --define "tasuki_postinst $here/../debian/postinst" "$here/tasuki.spec" >"$work/log" 2>&1 ||
    fail "$(cat "$work/log")"
package="$(echo "$work"/RPMS/*/tasuki-*.rpm)"
mkdir -p "$to"
mv "$package" "$to"
echo "$to/${package##*/}"
