#!/usr/bin/env bash
# Builds the Debian package from existing binaries, and prints its path. ../package/files.sh has the options and the
# files. DEBFULLNAME and DEBEMAIL name the maintainer.
set -euo pipefail
here="$(cd "$(dirname "$0")" && pwd)"
# shellcheck source=deploy/package/files.sh
. "$here/../package/files.sh"
read_options debian "$@"
require dpkg-deb objdump
install_files /usr/share/zsh/vendor-completions

maintainer="${DEBFULLNAME:-The Tasuki developers} <${DEBEMAIL:-packages@tasuki.invalid}>"
put 644 "$here/copyright" "$doc/copyright"
{
    printf 'tasuki (%s) unstable; urgency=medium\n\n' "$version"
    printf '  * See CHANGELOG.md in this directory.\n\n'
    printf ' -- %s  %s\n' "$maintainer" \
        "$(date -Ru -d "@${SOURCE_DATE_EPOCH:-$(stat -c %Y "$program")}")"
} | gzip -9n >"$tree$doc/changelog.gz"

architecture="$(dpkg --print-architecture)"
glibc="$(objdump -T "$program" "$guard" | grep -o 'GLIBC_[0-9.]*' | sort -Vu | tail -n 1)"
size="$(du -sk "$tree" | cut -f1)"
install -d -m 755 "$tree/DEBIAN"
sed -e "s/@MAINTAINER@/$maintainer/" -e "s/@VERSION@/$version/" -e "s/@ARCHITECTURE@/$architecture/" \
    -e "s/@GLIBC@/${glibc#GLIBC_}/" -e "s/@SIZE@/$size/" "$here/control.in" >"$tree/DEBIAN/control"
printf '%s\n' "${config_files[@]}" >"$tree/DEBIAN/conffiles"
install -m 755 "$here/postinst" "$here/prerm" "$here/postrm" "$tree/DEBIAN/"
(cd "$tree" && find usr -type f -print0 | sort -z | xargs -0 md5sum) >"$tree/DEBIAN/md5sums"

compress=(-Zxz)
[ -z "$fast" ] || compress=(-Zgzip -z1)
mkdir -p "$to"
package="$to/tasuki_${version}_$architecture.deb"
dpkg-deb --root-owner-group "${compress[@]}" --build "$tree" "$package" >/dev/null
echo "$package"
