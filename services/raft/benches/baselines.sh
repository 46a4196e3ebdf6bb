# shellcheck shell=bash
# Debian 12 has only etcd 3.4, and Debian 13 has 3.5.
unpack etcd-server etcd trixie
command -v strace >/dev/null || echo "scripts/bench: the part slow-disk needs strace; install it" >&2
set -- --etcd "$PWD/target/baselines/trixie/etcd" "$@"
version=$(target/baselines/trixie/etcd --version | sed -n 's/^etcd Version: //p')
about="etcd $version, three nodes with default settings and a quota of 8 GiB"
set -- --baselines "$about. To simulate a slow disk, strace delays both stores' syncs" "$@"
