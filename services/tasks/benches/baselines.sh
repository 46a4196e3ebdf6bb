# shellcheck shell=bash
python=$PWD/target/baselines/python
if [ ! -x "$python/bin/celery" ]; then
  python3 -m venv "$python"
  "$python/bin/pip" install --quiet 'celery[redis]' 'dask[distributed]'
fi
redis=$(redis)
set -- --python "$python/bin/python" --redis "$redis" "$@"
version=$("$python/bin/pip" freeze | sed -nE 's/^(celery|dask)==(.*)/\u\1 \2,/p' | paste -sd ' ')
version+=" and Redis $("$redis" --version | grep -oP 'v=\K\S+') as Celery's queue"
set -- --baselines "$version. Dask keeps its queue in memory" "$@"
