# shellcheck shell=bash
python=$PWD/target/baselines/dask
if [ ! -x "$python/bin/dask" ]; then
  python3 -m venv "$python"
  "$python/bin/pip" install --quiet dask
fi
unpack ripgrep rg
ripgrep=$PWD/target/baselines/rg
set -- --python "$python/bin/python" --ripgrep "$ripgrep" "$@"
version="a bare tonic $(crate_version tonic) relay with the same shape, a bare health server"
version+=", $("$ripgrep" --version | grep -oP '^ripgrep \S+')"
set -- --baselines "$version and Dask $("$python/bin/pip" freeze | sed -n 's/^dask==//p')" "$@"
