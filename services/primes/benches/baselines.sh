# shellcheck shell=bash
version=$(crate_version tokio)
set -- --baselines "a bare tokio $version line server that sends a constant response" "$@"
