# shellcheck shell=bash
version=$(install_etcd)
unpack etcd-client etcdctl trixie
unpack parallel parallel
[ -x target/tools/bin/grpcurl ] || scripts/tools
export PATH=$PWD/target/baselines/trixie:$PWD/target/baselines:$PATH:$PWD/target/tools/bin
about="one node of etcd $version with etcdctl, and $(parallel --version | sed -n 1p)"
set -- --baselines "$about" "$@"
