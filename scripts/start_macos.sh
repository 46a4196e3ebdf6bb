#!/bin/sh
target=$(dirname "$0")/../target
PATH="$PATH:$target/release:$target/debug" exec ensemble up overlay --host 2 --detach "$@"
