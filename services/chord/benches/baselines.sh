# shellcheck shell=bash
relay="a bare tonic $(crate_version tonic) relay that forwards along the same paths"
version=$(install_etcd)
set -- --etcd "${etcd:?}" --baselines "$relay, and five nodes of etcd $version" "$@"
