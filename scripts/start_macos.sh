#!/bin/sh
root=$(dirname "$0")/..
PATH="$PATH:$root/target/release:$root/target/debug" exec ensemble up overlay --host 2 --detach \
  --config "$root/services/overlay/two_hosts_config.json" "$@"
