# shellcheck shell=bash
unpack serf serf
set -- --serf "$PWD/target/baselines/serf" "$@"
version=$(target/baselines/serf version | sed -n 1p)
set -- --baselines "Serf $version with -profile=local, whose suspicion timeout is longer than ours" "$@"
