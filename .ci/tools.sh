# shellcheck shell=bash
# Installs and starts what the checks and tests use. Sourced by .ci/run, which sets `mode` and defines `have`.
: "${mode:?}"

# Programs that are needed, each with its Debian package.
tools() {
  cat <<'END'
cc build-essential
ip iproute2
nft nftables
ping iputils-ping
arping iputils-arping
bc bc
unshare util-linux
nsenter util-linux
setpriv util-linux
mount mount
losetup mount
mkfs.ext4 e2fsprogs
ps procps
fuser psmisc
gawk gawk
perl perl
python3 python3
curl curl
nbdinfo libnbd-bin
nbdsh python3-libnbd
qemu-io qemu-utils
fio fio
pg_ctlcluster postgresql
pgbouncer pgbouncer
pgbackrest pgbackrest
openssl openssl
haproxy haproxy
keepalived keepalived
nginx nginx-light
apache2 apache2
mariadbd mariadb-server
redis-server redis-server
rsync rsync
lsof lsof
dbus-daemon dbus-daemon
exim4 exim4-daemon-light
dovecot dovecot-imapd
vsftpd vsftpd
dnsmasq dnsmasq-base
dig bind9-dnsutils
avahi-daemon avahi-daemon
avahi-browse avahi-utils
slapd slapd
ganesha.nfsd nfs-ganesha
smbd samba
smbclient smbclient
fuse2fs fuse2fs
mkfs.btrfs btrfs-progs
mkfs.xfs xfsprogs
drbdmeta drbd-utils
modprobe kmod
zstd zstd
zsh zsh
fish fish
chromium chromium
certutil libnss3-tools
prometheus prometheus
promtool prometheus
prometheus-alertmanager prometheus-alertmanager
shellcheck shellcheck
ansible-lint ansible-lint
rpmbuild rpm
fence_ipmilan fence-agents
podman podman
runc runc
crm_simulate pacemaker-cli-utils
END
  [ "$mode" = whole ] || return 0
  cat <<'END'
qemu-system-x86_64 qemu-system-x86
busybox busybox-static
cpio cpio
corosync corosync
pacemakerd pacemaker
dmsetup dmsetup
rpc.nfsd nfs-kernel-server
firewall-cmd firewalld
ansible-playbook ansible-core
jq jq
script bsdutils
xz xz-utils
dpkg-shlibdeps dpkg-dev
debootstrap debootstrap
dockerd docker.io
docker docker-cli
docker-compose docker-compose
END
}

install_packages() { RUNLEVEL=1 apt-get install -y -qq --no-install-recommends "$@" >/dev/null 2>&1; }

# Only root installs Debian packages. RUNLEVEL=1 keeps their services from starting.
install_debian() {
  local missing=() program package
  while read -r program package; do
    have "$program" || missing+=("$package")
  done < <(tools)
  python3 -c 'import ensurepip' 2>/dev/null || missing+=(python3-venv)
  [ -d /usr/lib/ocf/resource.d/heartbeat ] || missing+=(resource-agents)
  [ -f /usr/lib/ocf/resource.d/heartbeat/pgsqlms ] || missing+=(resource-agents-paf)
  [ -f /lib/lsb/init-functions.d/40-systemd ] || missing+=(systemd)
  [ -f /usr/share/pam-configs/systemd ] || missing+=(libpam-systemd dbus)
  [ -f /usr/lib/dovecot/pop3-login ] || missing+=(dovecot-pop3d)
  [ "$mode" != whole ] || [ -d /usr/lib/python3/dist-packages/apt ] || missing+=(python3-apt)
  # The virtual machines have no shared libraries.
  [ "$mode" = whole ] && ldd "$(command -v busybox)" >/dev/null 2>&1 && missing+=(busybox-static)
  ((${#missing[@]})) || return 0
  if have apt-get && [ "$(id -u)" = 0 ]; then
    apt-get update -qq || true
    # One by one if this Debian release lacks a package, or if one has displaced another.
    if ! install_packages "${missing[@]}"; then
      for package in "${missing[@]}"; do install_packages "$package"; done
    fi
    while read -r program package; do
      have "$program" || install_packages "$package"
    done < <(tools)
  fi
  while read -r program package; do
    have "$program" || echo "$program is not installed (package $package)"
  done < <(tools)
}

# install_conda PROGRAM PACKAGE: for programs that Debian does not have. They go below target/.
install_conda() {
  local prefix="$PWD/target/ci-tools-$1"
  export PATH="$PATH:$prefix/bin"
  have "$1" && return
  have micromamba && micromamba create -y -q -p "$prefix" -c conda-forge "$2" >/dev/null 2>&1
  have "$1" || echo "$1 is not installed (conda-forge has it)"
}

install_tools() {
  install_debian
  install_conda grpcurl grpcurl
  install_conda cargo-nextest cargo-nextest
  install_conda cargo-deny cargo-deny=0.19
  .ci/python-packages || echo "the Python packages of the tests are not installed"
  have rustup || return 0
  cargo fmt --version >/dev/null 2>&1 || rustup component add rustfmt
  cargo clippy --version >/dev/null 2>&1 || rustup component add clippy
}

# For the tests of a major upgrade and of a logical subscriber. It stays out of PATH, where it could displace Debian's.
install_newer_postgresql() {
  local prefix="$PWD/target/ci-tools-postgresql"
  [ -z "${TASUKI_PG_NEWER_BINDIR:-}" ] || return 0
  [ -x "$prefix/bin/postgres" ] ||
    { have micromamba && micromamba create -y -q -p "$prefix" --override-channels -c conda-forge postgresql >/dev/null 2>&1; }
  if [ ! -x "$prefix/bin/postgres" ]; then
    echo "no newer PostgreSQL is installed (conda-forge has it)"
  elif [ "$(id -u)" = 0 ] && ! runuser -u postgres -- test -x "$prefix/bin/postgres"; then
    echo "the user postgres cannot reach $prefix; set TASUKI_PG_NEWER_BINDIR to a PostgreSQL elsewhere"
  else
    export TASUKI_PG_NEWER_BINDIR="$prefix/bin"
  fi
}

# The versions are fixed so that a new release of a linter cannot fail an unchanged tree.
install_python_linters() {
  local prefix="$PWD/target/ci-tools-python"
  [ -x "$prefix/bin/mypy" ] ||
    { python3 -m venv "$prefix" && "$prefix/bin/pip" install --quiet ruff==0.17.8 mypy==2.5.0; }
  # Not the whole environment: its python3 must not become that of the tests.
  mkdir -p "$prefix/linters"
  ln -sf ../bin/ruff ../bin/mypy "$prefix/linters"
  export PATH="$prefix/linters:$PATH"
}

# Starts a private Docker engine if none answers: temporary data, no firewall rules, no default bridge.
start_docker() {
  have docker && have dockerd && [ "$(id -u)" = 0 ] || return 0
  docker info >/dev/null 2>&1 && return
  docker_place="$(mktemp -d /tmp/tasuki-docker.XXXXXX)" # socket paths must be short
  local socket="unix://$docker_place/socket" end=$((SECONDS + 30))
  dockerd --host "$socket" --data-root "$docker_place/data" --exec-root "$docker_place/exec" \
    --pidfile "$docker_place/pid" --bridge none --iptables=false --ip6tables=false \
    >"$docker_place/log" 2>&1 &
  docker_pid=$!
  until DOCKER_HOST="$socket" docker info >/dev/null 2>&1; do
    if ((SECONDS >= end)) || ! kill -0 "$docker_pid" 2>/dev/null; then
      echo "no Docker engine can be started: $(tail -n 1 "$docker_place/log")"
      return
    fi
    sleep 0.2
  done
  export DOCKER_HOST="$socket" BUILD_NETWORK=host
}

stop_docker() {
  [ -n "${docker_pid:-}" ] || return 0
  kill "$docker_pid" 2>/dev/null
  wait "$docker_pid" 2>/dev/null
  umount "$docker_place"/exec/netns/* 2>/dev/null
  rm -rf --one-file-system "$docker_place"
}
