# shellcheck shell=bash
version=$(crate_version tonic)
set -- --baselines "a bare tonic $version relay with the same shape, and a bare health server" "$@"
