# shellcheck shell=bash
# scripts/bench reads this file. The part `site` measures what this command writes.
ENSEMBLE=${CARGO_TARGET_DIR:-$PWD/target}/release/ensemble scripts/site
