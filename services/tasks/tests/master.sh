#!/bin/sh
# Runs a master that ignores SIGXFSZ, so that a file size limit acts like a full disk.
trap '' XFSZ
exec "$MASTER"
