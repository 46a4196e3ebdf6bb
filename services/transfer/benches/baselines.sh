# shellcheck shell=bash
version=$(crate_version quinn)
set -- --baselines "QUIC (quinn $version) with the better of Cubic and BBR; only BBR on the slow link" "$@"
