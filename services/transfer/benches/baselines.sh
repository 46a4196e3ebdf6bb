# shellcheck shell=bash
version=$(crate_version quinn)
command -v rsync >/dev/null || { echo "scripts/bench: install rsync" >&2; exit 1; }
rsync=$(rsync --version | awk 'NR == 1 { print $3 }')
set -- --baselines "QUIC (quinn $version) with the better of Cubic and BBR; only BBR on the slow link; rsync $rsync" "$@"
