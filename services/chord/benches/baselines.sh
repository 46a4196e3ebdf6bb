# shellcheck shell=bash
version=$(crate_version tonic)
set -- --baselines "a bare tonic $version relay that forwards along the same paths" "$@"
