# Tasks: a master, and three workers that run commands.
#
#   docker compose up --build    in containers, from this directory
#   ensemble up tasks            as local processes, from a copy of this file in the binary
#
# In containers, requests need the token that the master generates:
#
#   export TASKS_TOKEN=$(docker compose -p ensemble cp tasks-master:/secrets/token - | tar -xOf -)
#   curl localhost:9092/tasks -H "Authorization: Bearer $TASKS_TOKEN" --json '{"cmd":"echo hi"}'
name: ensemble
include: [../../docker/shared.yaml]

# How `ensemble scale` derives other sizes from this file: see docs/containers.md.
x-sizes:
  tasks: { nodes: { tasks-worker: 20600 }, max: 16 }

x-environment: &environment
  # Only the master and the workers see this volume, and commands cannot read it.
  TASKS_WORKER_TOKEN: ${TASKS_WORKER_TOKEN:-}
  TASKS_WORKER_TOKEN_FILE: ${TASKS_WORKER_TOKEN_FILE:-/worker-secrets/token}

x-master-environment: &master-environment
  <<: *environment
  # Anyone with this token can run commands. A master in a container generates the tokens that are
  # not set. Under `ensemble up`, the processes trust only their own user instead.
  TASKS_TOKEN: ${TASKS_TOKEN:-}
  TASKS_TOKEN_FILE: ${TASKS_TOKEN_FILE:-/secrets/token}
  TASKS_DATABASE: ${TASKS_DATABASE:-/data/tasks.db}
  TASKS_LEASE_MS: ${TASKS_LEASE_MS:-}
  TASKS_READ_TOKEN: ${TASKS_READ_TOKEN:-}
  TASKS_READ_TOKEN_FILE: ${TASKS_READ_TOKEN_FILE:-}
  TASKS_WEBHOOK: ${TASKS_WEBHOOK:-}
  TASKS_WEBHOOK_KEY: ${TASKS_WEBHOOK_KEY:-}
  # In a container it needs an image with a shell: build the master with RUN_BASE=tools.
  TASKS_NOTIFY_COMMAND: ${TASKS_NOTIFY_COMMAND:-}

x-worker-environment: &worker-environment
  <<: *environment
  TASKS_MASTERS: ${TASKS_MASTERS:-tasks-master:${TASKS_MASTER_PORT:-50061}}
  # By default, a task may run any program, including the shell.
  TASKS_PROGRAMS: ${TASKS_PROGRAMS:-}
  # For containers, add the directory and the listed variables in compose.override.yaml.
  TASKS_SECRETS_DIRECTORY: ${TASKS_SECRETS_DIRECTORY:-}
  TASKS_VARIABLES: ${TASKS_VARIABLES:-}
  # This lets a worker release its old lease after a crash, and keep results while no master runs.
  TASKS_SESSION_FILE: /data/session
  # A stopping worker has half of this time to finish its tasks, and then returns them to the queue.
  ENSEMBLE_GRACE_MS: "30000"

x-worker: &worker
  extends: { file: ../../docker/base.yaml, service: role }
  image: localhost/ensemble/task-worker:dev
  healthcheck: { test: [CMD, /role, health, readiness] }
  stop_grace_period: 35s
  # Workers stop first, so that a master gets their last results.
  depends_on:
    tasks-master: &if-present { condition: service_started, required: false }
    tasks-master-2: *if-present
  # The root is read-only, so commands write to /tmp. Their files count toward the memory limit.
  working_dir: /tmp
  tmpfs: ["/tmp:uid=65532,exec"]
  mem_limit: ${MEMORY_LIMIT:-4g}
  pids_limit: 1000
  # No `init`: the worker reaps orphans itself, and commands could read an init's environment.

services:
  tasks-master:
    extends: { file: ../../docker/base.yaml, service: role-with-build }
    image: localhost/ensemble/task-master:dev
    build: { args: { ROLE: task-master } }
    hostname: tasks-master
    ports:
      - "127.0.0.1:${TASKS_MASTER_PORT:-50061}:${TASKS_MASTER_PORT:-50061}"
      - "127.0.0.1:${TASKS_REST_PORT:-9092}:${TASKS_REST_PORT:-9092}"
    volumes: ["tasks:/data", "secrets:/secrets", "worker-secrets:/worker-secrets"]
    environment:
      <<: *master-environment
      TASKS_ID: master
      TASKS_ADDRESS: tasks-master:${TASKS_MASTER_PORT:-50061}
      TASKS_REST_ADDRESS: tasks-master:${TASKS_REST_PORT:-9092}

  tasks-worker-1:
    <<: *worker
    extends: { file: ../../docker/base.yaml, service: role-with-build }
    build: { args: { ROLE: task-worker, RUN_BASE: tools } }
    hostname: tasks-worker-1
    ports: ["127.0.0.1:${TASKS_WORKER_1_PORT:-50062}:${TASKS_WORKER_1_PORT:-50062}"]
    volumes: ["tasks-worker-1:/data", "worker-secrets:/worker-secrets:ro"]
    environment:
      <<: *worker-environment
      TASKS_ID: worker-1
      TASKS_ADDRESS: tasks-worker-1:${TASKS_WORKER_1_PORT:-50062}

  tasks-worker-2:
    <<: *worker
    hostname: tasks-worker-2
    ports: ["127.0.0.1:${TASKS_WORKER_2_PORT:-50063}:${TASKS_WORKER_2_PORT:-50063}"]
    volumes: ["tasks-worker-2:/data", "worker-secrets:/worker-secrets:ro"]
    environment:
      <<: *worker-environment
      TASKS_ID: worker-2
      TASKS_ADDRESS: tasks-worker-2:${TASKS_WORKER_2_PORT:-50063}

  tasks-worker-3:
    <<: *worker
    hostname: tasks-worker-3
    ports: ["127.0.0.1:${TASKS_WORKER_3_PORT:-50064}:${TASKS_WORKER_3_PORT:-50064}"]
    volumes: ["tasks-worker-3:/data", "worker-secrets:/worker-secrets:ro"]
    environment:
      <<: *worker-environment
      TASKS_ID: worker-3
      TASKS_ADDRESS: tasks-worker-3:${TASKS_WORKER_3_PORT:-50064}

  # `docker compose --env-file postgres.env up --build` runs two masters over PostgreSQL.
  tasks-master-2:
    extends: { file: ../../docker/base.yaml, service: role }
    profiles: [tasks-postgres]
    image: localhost/ensemble/task-master:dev
    hostname: tasks-master-2
    ports: ["127.0.0.1:${TASKS_MASTER_2_PORT:-50065}:${TASKS_MASTER_2_PORT:-50065}"]
    volumes: ["secrets:/secrets", "worker-secrets:/worker-secrets"]
    environment:
      <<: *master-environment
      TASKS_ID: master-2
      TASKS_ADDRESS: tasks-master-2:${TASKS_MASTER_2_PORT:-50065}
      TASKS_REST_ADDRESS: tasks-master-2:${TASKS_REST_2_PORT:-9093}

  postgres:
    restart: always
    profiles: [tasks-postgres]
    image: postgres:18
    mem_limit: ${MEMORY_LIMIT:-1g}
    volumes: ["postgres:/var/lib/postgresql"]
    environment: { POSTGRES_PASSWORD: "${POSTGRES_PASSWORD:-}" }

  console:
    extends: { file: ../../docker/console.yaml, service: console }
    build: { args: { SYSTEMS: "${CONSOLE_SYSTEMS:-tasks}" } }
    image: localhost/ensemble/console:${CONSOLE_SYSTEMS:-tasks}

# The data remains until `docker compose down --volumes`. The volume `secrets` is in shared.yaml.
volumes:
  tasks:
  tasks-worker-1:
  tasks-worker-2:
  tasks-worker-3:
  worker-secrets:
  postgres:
