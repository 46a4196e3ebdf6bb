# shellcheck shell=bash
version=$(install_etcd)
command -v strace >/dev/null || echo "scripts/bench: the part slow-disk needs strace; install it" >&2
set -- --etcd "${etcd:?}" "$@"
about="etcd $version, three nodes with default settings and a quota of 8 GiB"
set -- --baselines "$about. To simulate a slow disk, strace delays both stores' syncs" "$@"
