#!/bin/sh
PATH="$PATH:$(dirname "$0")/../target/release" exec ensemble down "$@"
