# shellcheck shell=bash
# Debian 12 has only etcd 3.4, and Debian 13 has 3.5.
peer etcd-server etcd trixie
command -v strace >/dev/null || echo "scripts/bench: the part slow-disk needs strace; install it" >&2
set -- --etcd "$PWD/target/peers/trixie/etcd" "$@"
version=$(target/peers/trixie/etcd --version | sed -n 's/^etcd Version: //p')
set -- --peers "etcd $version, three nodes with default settings and a quota of 8 GiB" "$@"
