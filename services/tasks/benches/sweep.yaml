# The jobs of `scripts/bench ensemble`, whose source describes the format.
up: tasks
size: 100
unit: tasks
baseline: GNU parallel
functions: |
  rest() { curl -fsS -H "Authorization: Bearer $TASKS_TOKEN" "$ENSEMBLE_TASKS_REST_ADDRESS$1"; }
  submit() {
    task='{"cmd":"true","labels":{"a":"b"},"start_at":"2099-01-01T00:00:00Z"}'
    post $ENSEMBLE_TASKS_REST_ADDRESS/tasks/batch "[$(each 100 $task | paste -sd ,)]"
  }
  crontab() { echo CRON_TZ=UTC; each $((N / 10)) '0 3 1 1 * echo &'; }
jobs:
  - map: seq $N | ensemble tasks map -l m=1 -- true {}
    baseline: seq $N | HOME=. parallel true {}
  - run: ensemble tasks run -- true
  - output of a kB each: ensemble tasks run -- head -c ${N}000 /dev/zero
  - wait: ensemble tasks wait -l m=1
  - list a tenth: ensemble tasks list --limit $((N / 10))
  - list twenty: ensemble tasks list
  - list none by command: ensemble tasks list --command none
  - list twenty over REST: rest /tasks
  - list in the page: page tasks list --limit $((N / 10))
  - show: ensemble tasks show 1
  - submit over REST: for _ in $(seq $((N / 100))); do submit; done
  - cancel by label: ensemble tasks cancel -l a=b
  - retry by label: ensemble tasks retry -l a=b
  - cancel running tasks: ensemble tasks cancel -l a=b
  - import schedules: crontab | ensemble tasks schedule import -
  - list schedules: ensemble tasks schedule list
  - export schedules: ensemble tasks schedule export >schedules.yaml
  - apply the same schedules: ensemble tasks schedule apply schedules.yaml
  - status: ensemble tasks status
  - restart: ensemble restart tasks && ensemble tasks run -- true
