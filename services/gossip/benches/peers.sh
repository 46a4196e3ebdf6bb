# shellcheck shell=bash
peer serf serf
set -- --serf "$PWD/target/peers/serf" "$@"
version=$(target/peers/serf version | sed -n 1p)
set -- --peers "Serf $version with -profile=local" "$@"
