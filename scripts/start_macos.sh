#!/bin/sh
PATH="$PATH:$(dirname "$0")/../target/release" exec ensemble up overlay --host 2 --detach "$@"
