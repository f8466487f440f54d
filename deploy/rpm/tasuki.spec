# Used by build.sh, which supplies the files, already stripped and compressed, and their list.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none

Name: tasuki
Version: %{tasuki_version}
Release: 1
Summary: High-availability cluster manager
License: Apache-2.0
Requires(post): systemd
Requires(preun): systemd
Recommends: ca-certificates, e2fsprogs
Suggests: bash-completion

%description
Tasuki runs groups of virtual IPs, services and replicated disks on one server
of a cluster, and fails them over to another when that server fails. It needs
three servers, or two servers and a witness.

This package starts no service: see /usr/share/doc/tasuki/install/deploy.md.

%install
mkdir -p "%{buildroot}"
cp -al "%{tasuki_tree}/." "%{buildroot}"

%post
set -- configure
%include %{tasuki_postinst}

%preun
# Removal moves the groups away and stops the services first. An upgrade stops nothing.
if [ "$1" = 0 ]; then
    if [ -d /run/systemd/system ]; then
        systemctl stop tasuki.service tasuki-witness.service || exit 1
    fi
    systemctl --no-reload disable tasuki.service tasuki-witness.service || true
fi

%postun
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
    systemctl daemon-reload || true
fi

%files -f %{tasuki_files}
