# The only description of a topology. `ensemble up [PROFILE]` runs it as child processes on
# loopback; `docker compose [--profile PROFILE] up --build` runs it in containers with the
# addresses written here. Every address and port is a variable with a default. Most defaults
# come from the course documents (docs/origin.md).
#
# The name of a service's role is part of its image's name. If several services have the same image,
# only the first builds it, because a second build would create a new image id and restart all
# containers.
name: ensemble

# The systems that have other sizes too, for `ensemble up --nodes`, `scale` and `config`. A further
# node is a copy of node 2, with its own number in every value in which nodes 1 and 2 differ.
#
#   nodes    the name of the nodes without their number, and a base for the ports of further nodes
#   max      the largest size
#   join     the setting with the address of a node that is not an initial member
#   id_bits  the variable with the number of bits of an id, which limits the size too
#   marker   the file in a volume that tells its node that no node has data yet
x-sizes:
  raft: { nodes: { raft: 20000 }, max: 9, join: RAFT_ADDRESS, marker: new-cluster }
  chord: { nodes: { chord: 20100 }, max: 64, id_bits: CHORD_BITS }
  gossip: { nodes: { gossip: 20200 }, max: 100 }
  multicast: { nodes: { multicast: 20400 }, max: 15, join: MULTICAST_ADDRESS }
  tokenring: { nodes: { tokenring: 20500 }, max: 15, join: TOKENRING_ADDRESS }
  tasks: { nodes: { tasks-worker: 20600 }, max: 16 }
  broker: { nodes: { broker-prime: 20700, broker-gcd: 20800 }, max: 16 }
  pipeline: { nodes: { pipeline-worker: 20900 }, max: 16 }

x-build: &build
  context: .
  dockerfile: docker/Dockerfile

x-build-args: &build-args
  VERSION: ${ENSEMBLE_VERSION:-unreleased}
  REVISION: ${ENSEMBLE_REVISION:-unknown}
  CREATED: ${ENSEMBLE_CREATED:-1970-01-01T00:00:00Z}
  SOURCE: ${ENSEMBLE_SOURCE:-unknown}
  PROGRAMS: ${IMAGE_PROGRAMS:-compile}

x-container: &container
  restart: always
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  stop_grace_period: 10s
  # Room for full buffers: 256 MiB of requests, 64 MiB for each peer, and the queue of the role.
  mem_limit: ${MEMORY_LIMIT:-1g}
  logging:
    driver: json-file
    options: { max-size: 10m, max-file: "3" }

x-role: &role
  <<: *container
  pull_policy: never
  healthcheck: &health { test: [CMD, /role, health], interval: 5s, timeout: 5s, retries: 3 }

# For a worker, which is ready while it is connected.
x-readiness: &readiness { <<: *health, test: [CMD, /role, health, readiness] }

x-telemetry: &telemetry
  # Spans go to the console, which forwards them to a collector if there is one. Metrics go only to
  # a collector. An empty variable counts as unset.
  OTEL_EXPORTER_OTLP_ENDPOINT: ${OTEL_EXPORTER_OTLP_ENDPOINT:-}
  OTEL_EXPORTER_OTLP_TRACES_ENDPOINT: >-
    ${OTEL_EXPORTER_OTLP_TRACES_ENDPOINT:-http://console:${CONSOLE_TRACES_PORT:-4317}}
  # Empty: every request of a person is traced, and a sample of a load.
  OTEL_TRACES_SAMPLER: ${OTEL_TRACES_SAMPLER:-}
  OTEL_TRACES_SAMPLER_ARG: ${OTEL_TRACES_SAMPLER_ARG:-}
  # In milliseconds.
  OTEL_METRIC_EXPORT_INTERVAL: ${OTEL_METRIC_EXPORT_INTERVAL:-5000}
  ENSEMBLE_LOG: ${ENSEMBLE_LOG:-info}
  ENSEMBLE_FAULTS: ${ENSEMBLE_FAULTS:-}
  ENSEMBLE_TEXTBOOK: ${ENSEMBLE_TEXTBOOK:-}

# ── overlay: processes A to F on two hosts ──────────────────────────────────────────────────────

# A host is a network namespace with a fixed address, which its three processes share.
#
# Docker does not restart a process whose host is down. With `always`, a restart of Docker would
# start hosts and processes at the same time and lose some processes. After a restart of Docker, run
# `docker compose up --detach`.
x-overlay-host: &overlay-host
  <<: *role
  restart: on-failure
  profiles: [overlay]
  image: localhost/ensemble/host:dev

# Without `restart`, `docker compose restart` would start a process while its host is down.
x-overlay-host-first: &overlay-host-first { condition: service_started, restart: true }

x-overlay-environment: &overlay-environment
  <<: *telemetry
  # Published ports and the console arrive by the default network.
  ENSEMBLE_ALL_INTERFACES: "on"
  OVERLAY_CONFIG: /two_hosts_config.json
  # The addresses of the processes, which replace those in the file.
  OVERLAY_ADDRESSES: >-
    A=${HOST_1:-192.168.1.1}:${OVERLAY_A_PORT:-50051},
    B=${HOST_1:-192.168.1.1}:${OVERLAY_B_PORT:-50052},
    C=${HOST_2:-192.168.1.2}:${OVERLAY_C_PORT:-50053},
    D=${HOST_1:-192.168.1.1}:${OVERLAY_D_PORT:-50054},
    E=${HOST_2:-192.168.1.2}:${OVERLAY_E_PORT:-50055},
    F=${HOST_2:-192.168.1.2}:${OVERLAY_F_PORT:-50056}

x-overlay-process: &overlay-process
  <<: *role
  restart: on-failure
  profiles: [overlay]
  # With `z`, SELinux lets containers read the file.
  volumes: ["./services/overlay/two_hosts_config.json:/two_hosts_config.json:ro,z"]

x-overlay-team-leader: &overlay-team-leader
  <<: *overlay-process
  image: localhost/ensemble/overlay-team-leader:dev

x-overlay-worker: &overlay-worker
  <<: *overlay-process
  image: localhost/ensemble/overlay-worker:dev

# ── raft: five nodes of a replicated store ──────────────────────────────────────────────────────

x-raft-environment: &raft-environment
  <<: *telemetry
  RAFT_DIRECTORY: /data
  RAFT_CLIENT_HOST: ${RAFT_CLIENT_HOST:-}
  RAFT_MEMBERS: >-
    1=raft-1:${RAFT_1_PORT:-50071},
    2=raft-2:${RAFT_2_PORT:-50072},
    3=raft-3:${RAFT_3_PORT:-50073},
    4=raft-4:${RAFT_4_PORT:-50074},
    5=raft-5:${RAFT_5_PORT:-50075}

x-raft-node: &raft-node
  <<: *role
  profiles: [raft]
  image: localhost/ensemble/raft-node:dev
  # Four times RAFT_STORE_MIB: a full store, its log, and a snapshot in transfer.
  mem_limit: ${MEMORY_LIMIT:-8g}
  # With a service name, the check tests whether the node is ready, which needs a known leader.
  # `/role health` without a name tests whether the process is alive.
  healthcheck: { <<: *health, test: [CMD, /role, health, etcdserverpb.KV] }

# ── chord: a registry, and six nodes of a hash ring ─────────────────────────────────────────────

x-chord-role: &chord-role
  <<: *role
  profiles: [chord]
  # A stopping node hands over its keys for up to seven seconds. Then it removes itself from the
  # registry, finishes open requests and exports its telemetry. Without responses, it takes 14 more
  # seconds.
  stop_grace_period: 25s

x-chord-environment: &chord-environment
  <<: *telemetry
  CHORD_REGISTRY: chord-registry:${CHORD_REGISTRY_PORT:-50080}
  # Stays empty, because nodes get it from the registry.
  CHORD_BITS: ""
  # Empty: the defaults of the role.
  CHORD_STABILIZE_MS: ${CHORD_STABILIZE_MS:-}
  CHORD_RPC_TIMEOUT_MS: ${CHORD_RPC_TIMEOUT_MS:-}

# Each check starts a process in the container, which costs more than an idle node does. So nodes
# do not wait for each other's checks: the registry admits them in order. From Docker 25 on, a
# starting node is checked every five seconds.
x-chord-health: &chord-health { <<: *health, interval: 10s, start_period: 60s, retries: 6 }

# A node that leaves the ring on request exits without an error and is not restarted. A node that
# crashes is restarted.
x-chord-node: &chord-node
  <<: *chord-role
  restart: on-failure
  image: localhost/ensemble/chord-node:dev
  # The buffers, and four times CHORD_STORE_MIB.
  mem_limit: ${MEMORY_LIMIT:-2g}
  healthcheck:
    <<: *chord-health
    test: [CMD, /role, health, ensemble.chord.v1.NodeService]

# ── gossip: six members of a group ──────────────────────────────────────────────────────────────

x-gossip-environment: &gossip-environment
  <<: *telemetry
  GOSSIP_PEERS: >-
    1=gossip-1:${GOSSIP_1_PORT:-50101},
    2=gossip-2:${GOSSIP_2_PORT:-50102},
    3=gossip-3:${GOSSIP_3_PORT:-50103},
    4=gossip-4:${GOSSIP_4_PORT:-50104},
    5=gossip-5:${GOSSIP_5_PORT:-50105},
    6=gossip-6:${GOSSIP_6_PORT:-50106}

x-gossip-node: &gossip-node
  <<: *role
  profiles: [gossip]
  image: localhost/ensemble/gossip-node:dev
  # Ready once it has caught up with the other members.
  healthcheck: { <<: *health, test: [CMD, /role, health, ensemble.gossip.v1.GossipService] }

# ── multicast: five nodes of an ordered chat ────────────────────────────────────────────────────

x-multicast-environment: &multicast-environment
  <<: *telemetry
  MULTICAST_NODES: >-
    1=multicast-1:${MULTICAST_1_PORT:-50111},
    2=multicast-2:${MULTICAST_2_PORT:-50112},
    3=multicast-3:${MULTICAST_3_PORT:-50113},
    4=multicast-4:${MULTICAST_4_PORT:-50114},
    5=multicast-5:${MULTICAST_5_PORT:-50115}

x-multicast-node: &multicast-node
  <<: *role
  profiles: [multicast]
  image: localhost/ensemble/multicast-node:dev
  # Ready while it is a member of the group.
  healthcheck: { <<: *health, test: [CMD, /role, health, ensemble.multicast.v1.MulticastService] }

# ── pipeline: a source, three workers, two masters and a registry ───────────────────────────────

x-pipeline-environment: &pipeline-environment
  <<: *telemetry
  PIPELINE_REGISTRY: pipeline-registry:${PIPELINE_REGISTRY_SIDE_PORT:-50141}

x-pipeline-role: &pipeline-role
  <<: *role
  profiles: [pipeline]

# A master stops first, so that it can report the number that it has in progress.
x-pipeline-master: &pipeline-master
  <<: *pipeline-role
  depends_on:
    pipeline-registry: &if-present { condition: service_started, required: false }
    pipeline-worker-1: *if-present
    pipeline-worker-2: *if-present
    pipeline-worker-3: *if-present

# ── broker: a broker and its workers ────────────────────────────────────────────────────────────

x-broker-role: &broker-role
  <<: *role
  profiles: [broker]

x-broker-worker-environment: &broker-worker-environment
  <<: *telemetry
  BROKER_ADDRESS: broker:${BROKER_SERVICE_PORT:-5559}
  BROKER_HOST: 0.0.0.0

# ── tasks: a master, and workers that run commands ──────────────────────────────────────────────

x-tasks-role: &tasks-role
  <<: *role
  profiles: [tasks]

x-tasks-environment: &tasks-environment
  <<: *telemetry
  # Everybody who has the token can run commands. If none is set, a master in a container generates
  # one in this file. `ensemble up` generates none, because it listens on loopback only.
  TASKS_TOKEN: ${TASKS_TOKEN:-}
  TASKS_TOKEN_FILE: ${TASKS_TOKEN_FILE:-/secrets/token}
  # Empty: workers use TASKS_TOKEN.
  TASKS_WORKER_TOKEN: ${TASKS_WORKER_TOKEN:-}
  TASKS_WORKER_TOKEN_FILE: ${TASKS_WORKER_TOKEN_FILE:-}
  # Under `ensemble up`, workers obey only a master of their own user, and a master without a token
  # serves only its own user.
  TASKS_OTHER_USERS: ${TASKS_OTHER_USERS:-off}

x-tasks-master-environment: &tasks-master-environment
  <<: *tasks-environment
  TASKS_DATABASE: ${TASKS_DATABASE:-/data/tasks.db}
  TASKS_LEASE_MS: ${TASKS_LEASE_MS:-}
  TASKS_READ_TOKEN: ${TASKS_READ_TOKEN:-}
  TASKS_READ_TOKEN_FILE: ${TASKS_READ_TOKEN_FILE:-}
  TASKS_WEBHOOK: ${TASKS_WEBHOOK:-}
  TASKS_WEBHOOK_KEY: ${TASKS_WEBHOOK_KEY:-}
  # In a container it needs an image with a shell: build the master with RUN_BASE=tools.
  TASKS_NOTIFY_COMMAND: ${TASKS_NOTIFY_COMMAND:-}

# A worker has half of its grace to finish its tasks, and then returns them to the queue.
x-tasks-worker: &tasks-worker
  <<: *tasks-role
  image: localhost/ensemble/task-worker:dev
  # Includes the commands, and their files in /tmp.
  mem_limit: ${MEMORY_LIMIT:-4g}
  healthcheck: *readiness
  # Workers stop first, so that a master gets their last results.
  depends_on:
    tasks-master: *if-present
    tasks-master-2: *if-present
  stop_grace_period: 35s
  # The root is read-only: commands can write here.
  working_dir: /tmp
  tmpfs: ["/tmp:uid=65532,exec"]
  pids_limit: 1000
  # Orphans of commands need a parent that reaps them.
  init: true

x-tasks-worker-environment: &tasks-worker-environment
  <<: *tasks-environment
  TASKS_MASTERS: ${TASKS_MASTERS:-tasks-master:${TASKS_MASTER_PORT:-50061}}
  # Empty: every program and the shell.
  TASKS_PROGRAMS: ${TASKS_PROGRAMS:-}
  # A worker that has its own token does not get that of clients.
  TASKS_TOKEN: ${TASKS_WORKER_TOKEN:-${TASKS_TOKEN:-}}
  # For containers, add the directory and the listed variables in compose.override.yaml.
  TASKS_SECRETS_DIRECTORY: ${TASKS_SECRETS_DIRECTORY:-}
  TASKS_VARIABLES: ${TASKS_VARIABLES:-}
  # On a volume of this worker, so that it releases its old lease at once after a crash, and
  # keeps results while no master runs.
  TASKS_SESSION_FILE: /data/session
  ENSEMBLE_GRACE_MS: "30000"

# ── tokenring: five nodes that share one lock ───────────────────────────────────────────────────

x-tokenring-environment: &tokenring-environment
  <<: *telemetry
  TOKENRING_DIRECTORY: /data
  TOKENRING_MACHINES: >-
    tokenring-1=tokenring-1:${TOKENRING_1_PORT:-50091},
    tokenring-2=tokenring-2:${TOKENRING_2_PORT:-50092},
    tokenring-3=tokenring-3:${TOKENRING_3_PORT:-50093},
    tokenring-4=tokenring-4:${TOKENRING_4_PORT:-50094},
    tokenring-5=tokenring-5:${TOKENRING_5_PORT:-50095}

x-tokenring-node: &tokenring-node
  <<: *role
  profiles: [tokenring]
  image: localhost/ensemble/tokenring-node:dev

services:
  # ── console: a web page for all systems ───────────────────────────────────────────────────────

  console:
    <<: *role
    profiles:
      [overlay, raft, chord, gossip, multicast, text, primes, pipeline, broker, tasks, tokenring,
       transfer]
    image: localhost/ensemble/console:dev
    build: { <<: *build, args: { <<: *build-args, ROLE: console } }
    ports:
      - "127.0.0.1:${CONSOLE_PORT:-8080}:${CONSOLE_PORT:-8080}"
      - "127.0.0.1:${CONSOLE_TRACES_PORT:-4317}:${CONSOLE_TRACES_PORT:-4317}"
    volumes: ["secrets:/secrets:ro"]
    environment:
      # No endpoint for traces, because that is the console itself.
      OTEL_EXPORTER_OTLP_ENDPOINT: ${OTEL_EXPORTER_OTLP_ENDPOINT:-}
      OTEL_METRIC_EXPORT_INTERVAL: ${OTEL_METRIC_EXPORT_INTERVAL:-5000}
      ENSEMBLE_LOG: ${ENSEMBLE_LOG:-info}
      CONSOLE_ADDRESS: 0.0.0.0:${CONSOLE_PORT:-8080}
      CONSOLE_TRACES: 0.0.0.0:${CONSOLE_TRACES_PORT:-4317}
      # If this is empty, a console in a container generates a token and logs it.
      CONSOLE_TOKEN: ${CONSOLE_TOKEN:-}
      # `on` sends example requests to the running systems, like the page's Traffic switch.
      CONSOLE_TRAFFIC: ${CONSOLE_TRAFFIC:-off}
      # For the commands of the page.
      TASKS_TOKEN: ${TASKS_TOKEN:-}
      TASKS_TOKEN_FILE: ${TASKS_TOKEN_FILE:-/secrets/token}
      # Another collector that receives all spans.
      CONSOLE_FORWARD: ${CONSOLE_FORWARD:-${OTEL_EXPORTER_OTLP_ENDPOINT:-}}
      # Stopped nodes are retried in the background and hidden until they answer.
      CONSOLE_NODES: >-
        overlay-a=host-1:${OVERLAY_A_PORT:-50051},
        overlay-b=host-1:${OVERLAY_B_PORT:-50052},
        overlay-c=host-2:${OVERLAY_C_PORT:-50053},
        overlay-d=host-1:${OVERLAY_D_PORT:-50054},
        overlay-e=host-2:${OVERLAY_E_PORT:-50055},
        overlay-f=host-2:${OVERLAY_F_PORT:-50056},
        raft-1=raft-1:${RAFT_1_PORT:-50071},
        raft-2=raft-2:${RAFT_2_PORT:-50072},
        raft-3=raft-3:${RAFT_3_PORT:-50073},
        raft-4=raft-4:${RAFT_4_PORT:-50074},
        raft-5=raft-5:${RAFT_5_PORT:-50075},
        chord-registry=chord-registry:${CHORD_REGISTRY_PORT:-50080},
        chord-1=chord-1:${CHORD_1_PORT:-50081},
        chord-2=chord-2:${CHORD_2_PORT:-50082},
        chord-3=chord-3:${CHORD_3_PORT:-50083},
        chord-4=chord-4:${CHORD_4_PORT:-50084},
        chord-5=chord-5:${CHORD_5_PORT:-50085},
        chord-6=chord-6:${CHORD_6_PORT:-50086},
        gossip-1=gossip-1:${GOSSIP_1_PORT:-50101},
        gossip-2=gossip-2:${GOSSIP_2_PORT:-50102},
        gossip-3=gossip-3:${GOSSIP_3_PORT:-50103},
        gossip-4=gossip-4:${GOSSIP_4_PORT:-50104},
        gossip-5=gossip-5:${GOSSIP_5_PORT:-50105},
        gossip-6=gossip-6:${GOSSIP_6_PORT:-50106},
        multicast-1=multicast-1:${MULTICAST_1_PORT:-50111},
        multicast-2=multicast-2:${MULTICAST_2_PORT:-50112},
        multicast-3=multicast-3:${MULTICAST_3_PORT:-50113},
        multicast-4=multicast-4:${MULTICAST_4_PORT:-50114},
        multicast-5=multicast-5:${MULTICAST_5_PORT:-50115},
        text=text:${TEXT_PORT:-5560},
        primes=primes:${PRIMES_SIDE_PORT:-50132},
        pipeline-registry=pipeline-registry:${PIPELINE_REGISTRY_SIDE_PORT:-50141},
        pipeline-source=pipeline-source:${PIPELINE_SOURCE_SIDE_PORT:-50142},
        pipeline-worker-1=pipeline-worker-1:${PIPELINE_WORKER_1_SIDE_PORT:-50143},
        pipeline-worker-2=pipeline-worker-2:${PIPELINE_WORKER_2_SIDE_PORT:-50144},
        pipeline-worker-3=pipeline-worker-3:${PIPELINE_WORKER_3_SIDE_PORT:-50145},
        pipeline-master-1=pipeline-master-1:${PIPELINE_MASTER_1_PORT:-50146},
        pipeline-master-2=pipeline-master-2:${PIPELINE_MASTER_2_PORT:-50147},
        broker=broker:${BROKER_SIDE_PORT:-50133},
        broker-prime=broker-prime:${BROKER_PRIME_SIDE_PORT:-50134},
        broker-prime-2=broker-prime-2:${BROKER_PRIME_2_SIDE_PORT:-50136},
        broker-gcd=broker-gcd:${BROKER_GCD_SIDE_PORT:-50135},
        broker-gcd-2=broker-gcd-2:${BROKER_GCD_2_SIDE_PORT:-50137},
        tasks-master=tasks-master:${TASKS_MASTER_PORT:-50061},
        tasks-master-2=tasks-master-2:${TASKS_MASTER_2_PORT:-50065},
        tasks-worker-1=tasks-worker-1:${TASKS_WORKER_1_PORT:-50062},
        tasks-worker-2=tasks-worker-2:${TASKS_WORKER_2_PORT:-50063},
        tasks-worker-3=tasks-worker-3:${TASKS_WORKER_3_PORT:-50064},
        tokenring-1=tokenring-1:${TOKENRING_1_PORT:-50091},
        tokenring-2=tokenring-2:${TOKENRING_2_PORT:-50092},
        tokenring-3=tokenring-3:${TOKENRING_3_PORT:-50093},
        tokenring-4=tokenring-4:${TOKENRING_4_PORT:-50094},
        tokenring-5=tokenring-5:${TOKENRING_5_PORT:-50095},
        transfer=transfer:${TRANSFER_SIDE_PORT:-50131}

  # ── overlay ───────────────────────────────────────────────────────────────────────────────────

  host-1:
    <<: *overlay-host
    build: { <<: *build, args: { <<: *build-args, ROLE: host } }
    networks: { default: {}, overlay: { ipv4_address: "${HOST_1:-192.168.1.1}" } }
    ports:
      - "127.0.0.1:${OVERLAY_A_PORT:-50051}:${OVERLAY_A_PORT:-50051}"
      - "127.0.0.1:${OVERLAY_B_PORT:-50052}:${OVERLAY_B_PORT:-50052}"
      - "127.0.0.1:${OVERLAY_D_PORT:-50054}:${OVERLAY_D_PORT:-50054}"

  host-2:
    <<: *overlay-host
    networks: { default: {}, overlay: { ipv4_address: "${HOST_2:-192.168.1.2}" } }
    ports:
      - "127.0.0.1:${OVERLAY_C_PORT:-50053}:${OVERLAY_C_PORT:-50053}"
      - "127.0.0.1:${OVERLAY_E_PORT:-50055}:${OVERLAY_E_PORT:-50055}"
      - "127.0.0.1:${OVERLAY_F_PORT:-50056}:${OVERLAY_F_PORT:-50056}"

  overlay-a:
    <<: *overlay-process
    image: localhost/ensemble/overlay-leader:dev
    build: { <<: *build, args: { <<: *build-args, ROLE: overlay-leader } }
    network_mode: service:host-1
    depends_on: { host-1: *overlay-host-first }
    environment: { <<: *overlay-environment, OVERLAY_ID: A }

  overlay-b:
    <<: *overlay-team-leader
    build: { <<: *build, args: { <<: *build-args, ROLE: overlay-team-leader } }
    network_mode: service:host-1
    depends_on: { host-1: *overlay-host-first }
    environment: { <<: *overlay-environment, OVERLAY_ID: B }

  overlay-c:
    <<: *overlay-worker
    build: { <<: *build, args: { <<: *build-args, ROLE: overlay-worker } }
    network_mode: service:host-2
    depends_on: { host-2: *overlay-host-first }
    environment: { <<: *overlay-environment, OVERLAY_ID: C }

  overlay-d:
    <<: *overlay-worker
    network_mode: service:host-1
    depends_on: { host-1: *overlay-host-first }
    environment: { <<: *overlay-environment, OVERLAY_ID: D }

  overlay-e:
    <<: *overlay-team-leader
    network_mode: service:host-2
    depends_on: { host-2: *overlay-host-first }
    environment: { <<: *overlay-environment, OVERLAY_ID: E }

  overlay-f:
    <<: *overlay-worker
    network_mode: service:host-2
    depends_on: { host-2: *overlay-host-first }
    environment: { <<: *overlay-environment, OVERLAY_ID: F }

  # ── raft ──────────────────────────────────────────────────────────────────────────────────────

  raft-1:
    <<: *raft-node
    build: { <<: *build, args: { <<: *build-args, ROLE: raft-node } }
    hostname: raft-1
    ports: ["127.0.0.1:${RAFT_1_PORT:-50071}:${RAFT_1_PORT:-50071}"]
    volumes: ["raft-1:/data"]
    environment: { <<: *raft-environment, RAFT_ID: "1" }

  raft-2:
    <<: *raft-node
    hostname: raft-2
    ports: ["127.0.0.1:${RAFT_2_PORT:-50072}:${RAFT_2_PORT:-50072}"]
    volumes: ["raft-2:/data"]
    environment: { <<: *raft-environment, RAFT_ID: "2" }

  raft-3:
    <<: *raft-node
    hostname: raft-3
    ports: ["127.0.0.1:${RAFT_3_PORT:-50073}:${RAFT_3_PORT:-50073}"]
    volumes: ["raft-3:/data"]
    environment: { <<: *raft-environment, RAFT_ID: "3" }

  raft-4:
    <<: *raft-node
    hostname: raft-4
    ports: ["127.0.0.1:${RAFT_4_PORT:-50074}:${RAFT_4_PORT:-50074}"]
    volumes: ["raft-4:/data"]
    environment: { <<: *raft-environment, RAFT_ID: "4" }

  raft-5:
    <<: *raft-node
    hostname: raft-5
    ports: ["127.0.0.1:${RAFT_5_PORT:-50075}:${RAFT_5_PORT:-50075}"]
    volumes: ["raft-5:/data"]
    environment: { <<: *raft-environment, RAFT_ID: "5" }

  # ── chord ─────────────────────────────────────────────────────────────────────────────────────

  chord-registry:
    <<: *chord-role
    image: localhost/ensemble/chord-registry:dev
    build: { <<: *build, args: { <<: *build-args, ROLE: chord-registry } }
    hostname: chord-registry
    ports: ["127.0.0.1:${CHORD_REGISTRY_PORT:-50080}:${CHORD_REGISTRY_PORT:-50080}"]
    volumes: ["chord-registry:/data"]
    healthcheck:
      <<: *health
      # The first node waits for this check.
      interval: 3s
      retries: 20
      test: [CMD, /role, health, ensemble.chord.v1.RegistryService]
    environment:
      <<: *telemetry
      CHORD_ADDRESS: chord-registry:${CHORD_REGISTRY_PORT:-50080}
      # m, the number of bits of an id.
      CHORD_BITS: ${CHORD_BITS:-5}
      # Time until a silent node is removed from the registry. Empty: the default of the role.
      CHORD_LEASE_MS: ${CHORD_LEASE_MS:-}
      CHORD_DIRECTORY: /data
      CHORD_ORDER: >-
        chord-1:${CHORD_1_PORT:-50081},
        chord-2:${CHORD_2_PORT:-50082},
        chord-3:${CHORD_3_PORT:-50083},
        chord-4:${CHORD_4_PORT:-50084},
        chord-5:${CHORD_5_PORT:-50085},
        chord-6:${CHORD_6_PORT:-50086}

  chord-1:
    <<: *chord-node
    build: { <<: *build, args: { <<: *build-args, ROLE: chord-node } }
    hostname: chord-1
    depends_on: { chord-registry: { condition: service_healthy } }
    ports: ["127.0.0.1:${CHORD_1_PORT:-50081}:${CHORD_1_PORT:-50081}"]
    environment: { <<: *chord-environment, CHORD_ADDRESS: "chord-1:${CHORD_1_PORT:-50081}" }

  chord-2:
    <<: *chord-node
    hostname: chord-2
    depends_on: [chord-1]
    ports: ["127.0.0.1:${CHORD_2_PORT:-50082}:${CHORD_2_PORT:-50082}"]
    environment: { <<: *chord-environment, CHORD_ADDRESS: "chord-2:${CHORD_2_PORT:-50082}" }

  chord-3:
    <<: *chord-node
    hostname: chord-3
    depends_on: [chord-2]
    ports: ["127.0.0.1:${CHORD_3_PORT:-50083}:${CHORD_3_PORT:-50083}"]
    environment: { <<: *chord-environment, CHORD_ADDRESS: "chord-3:${CHORD_3_PORT:-50083}" }

  chord-4:
    <<: *chord-node
    hostname: chord-4
    depends_on: [chord-3]
    ports: ["127.0.0.1:${CHORD_4_PORT:-50084}:${CHORD_4_PORT:-50084}"]
    environment: { <<: *chord-environment, CHORD_ADDRESS: "chord-4:${CHORD_4_PORT:-50084}" }

  chord-5:
    <<: *chord-node
    hostname: chord-5
    depends_on: [chord-4]
    ports: ["127.0.0.1:${CHORD_5_PORT:-50085}:${CHORD_5_PORT:-50085}"]
    environment: { <<: *chord-environment, CHORD_ADDRESS: "chord-5:${CHORD_5_PORT:-50085}" }

  chord-6:
    <<: *chord-node
    hostname: chord-6
    depends_on: [chord-5]
    ports: ["127.0.0.1:${CHORD_6_PORT:-50086}:${CHORD_6_PORT:-50086}"]
    environment: { <<: *chord-environment, CHORD_ADDRESS: "chord-6:${CHORD_6_PORT:-50086}" }

  # ── gossip ────────────────────────────────────────────────────────────────────────────────────

  gossip-1:
    <<: *gossip-node
    build: { <<: *build, args: { <<: *build-args, ROLE: gossip-node } }
    hostname: gossip-1
    ports: ["127.0.0.1:${GOSSIP_1_PORT:-50101}:${GOSSIP_1_PORT:-50101}"]
    environment:
      <<: *gossip-environment
      GOSSIP_ID: "1"
      GOSSIP_ADDRESS: gossip-1:${GOSSIP_1_PORT:-50101}

  gossip-2:
    <<: *gossip-node
    hostname: gossip-2
    ports: ["127.0.0.1:${GOSSIP_2_PORT:-50102}:${GOSSIP_2_PORT:-50102}"]
    environment:
      <<: *gossip-environment
      GOSSIP_ID: "2"
      GOSSIP_ADDRESS: gossip-2:${GOSSIP_2_PORT:-50102}

  gossip-3:
    <<: *gossip-node
    hostname: gossip-3
    ports: ["127.0.0.1:${GOSSIP_3_PORT:-50103}:${GOSSIP_3_PORT:-50103}"]
    environment:
      <<: *gossip-environment
      GOSSIP_ID: "3"
      GOSSIP_ADDRESS: gossip-3:${GOSSIP_3_PORT:-50103}

  gossip-4:
    <<: *gossip-node
    hostname: gossip-4
    ports: ["127.0.0.1:${GOSSIP_4_PORT:-50104}:${GOSSIP_4_PORT:-50104}"]
    environment:
      <<: *gossip-environment
      GOSSIP_ID: "4"
      GOSSIP_ADDRESS: gossip-4:${GOSSIP_4_PORT:-50104}

  gossip-5:
    <<: *gossip-node
    hostname: gossip-5
    ports: ["127.0.0.1:${GOSSIP_5_PORT:-50105}:${GOSSIP_5_PORT:-50105}"]
    environment:
      <<: *gossip-environment
      GOSSIP_ID: "5"
      GOSSIP_ADDRESS: gossip-5:${GOSSIP_5_PORT:-50105}

  gossip-6:
    <<: *gossip-node
    hostname: gossip-6
    ports: ["127.0.0.1:${GOSSIP_6_PORT:-50106}:${GOSSIP_6_PORT:-50106}"]
    environment:
      <<: *gossip-environment
      GOSSIP_ID: "6"
      GOSSIP_ADDRESS: gossip-6:${GOSSIP_6_PORT:-50106}

  # ── the nodes of multicast ────────────────────────────────────────────────────────────────────

  multicast-1:
    <<: *multicast-node
    build: { <<: *build, args: { <<: *build-args, ROLE: multicast-node } }
    hostname: multicast-1
    ports: ["127.0.0.1:${MULTICAST_1_PORT:-50111}:${MULTICAST_1_PORT:-50111}"]
    environment: { <<: *multicast-environment, MULTICAST_ID: "1" }

  multicast-2:
    <<: *multicast-node
    hostname: multicast-2
    ports: ["127.0.0.1:${MULTICAST_2_PORT:-50112}:${MULTICAST_2_PORT:-50112}"]
    environment: { <<: *multicast-environment, MULTICAST_ID: "2" }

  multicast-3:
    <<: *multicast-node
    hostname: multicast-3
    ports: ["127.0.0.1:${MULTICAST_3_PORT:-50113}:${MULTICAST_3_PORT:-50113}"]
    environment: { <<: *multicast-environment, MULTICAST_ID: "3" }

  multicast-4:
    <<: *multicast-node
    hostname: multicast-4
    ports: ["127.0.0.1:${MULTICAST_4_PORT:-50114}:${MULTICAST_4_PORT:-50114}"]
    environment: { <<: *multicast-environment, MULTICAST_ID: "4" }

  multicast-5:
    <<: *multicast-node
    hostname: multicast-5
    ports: ["127.0.0.1:${MULTICAST_5_PORT:-50115}:${MULTICAST_5_PORT:-50115}"]
    environment: { <<: *multicast-environment, MULTICAST_ID: "5" }

  # ── the master and the workers of tasks ───────────────────────────────────────────────────────

  tasks-master:
    <<: *tasks-role
    image: localhost/ensemble/task-master:dev
    build: { <<: *build, args: { <<: *build-args, ROLE: task-master } }
    ports:
      - "127.0.0.1:${TASKS_MASTER_PORT:-50061}:${TASKS_MASTER_PORT:-50061}"
      - "127.0.0.1:${TASKS_REST_PORT:-9092}:${TASKS_REST_PORT:-9092}"
    volumes: ["tasks:/data", "secrets:/secrets"]
    environment:
      <<: *tasks-master-environment
      TASKS_ID: master
      TASKS_ADDRESS: tasks-master:${TASKS_MASTER_PORT:-50061}
      TASKS_REST_ADDRESS: tasks-master:${TASKS_REST_PORT:-9092}

  # `docker compose --env-file docker/postgres.env up --build` runs two masters over PostgreSQL.
  tasks-master-2:
    <<: *tasks-role
    profiles: [tasks-postgres]
    image: localhost/ensemble/task-master:dev
    ports: ["127.0.0.1:${TASKS_MASTER_2_PORT:-50065}:${TASKS_MASTER_2_PORT:-50065}"]
    volumes: ["secrets:/secrets"]
    environment:
      <<: *tasks-master-environment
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

  tasks-worker-1:
    <<: *tasks-worker
    build: { <<: *build, args: { <<: *build-args, ROLE: task-worker, RUN_BASE: tools } }
    ports: ["127.0.0.1:${TASKS_WORKER_1_PORT:-50062}:${TASKS_WORKER_1_PORT:-50062}"]
    volumes: ["tasks-worker-1:/data", "secrets:/secrets:ro"]
    environment:
      <<: *tasks-worker-environment
      TASKS_ID: worker-1
      TASKS_ADDRESS: tasks-worker-1:${TASKS_WORKER_1_PORT:-50062}

  tasks-worker-2:
    <<: *tasks-worker
    ports: ["127.0.0.1:${TASKS_WORKER_2_PORT:-50063}:${TASKS_WORKER_2_PORT:-50063}"]
    volumes: ["tasks-worker-2:/data", "secrets:/secrets:ro"]
    environment:
      <<: *tasks-worker-environment
      TASKS_ID: worker-2
      TASKS_ADDRESS: tasks-worker-2:${TASKS_WORKER_2_PORT:-50063}

  tasks-worker-3:
    <<: *tasks-worker
    ports: ["127.0.0.1:${TASKS_WORKER_3_PORT:-50064}:${TASKS_WORKER_3_PORT:-50064}"]
    volumes: ["tasks-worker-3:/data", "secrets:/secrets:ro"]
    environment:
      <<: *tasks-worker-environment
      TASKS_ID: worker-3
      TASKS_ADDRESS: tasks-worker-3:${TASKS_WORKER_3_PORT:-50064}

  # ── text ──────────────────────────────────────────────────────────────────────────────────────

  text:
    <<: *role
    profiles: [text]
    image: localhost/ensemble/text-server:dev
    build: { <<: *build, args: { <<: *build-args, ROLE: text-server } }
    ports: ["127.0.0.1:${TEXT_PORT:-5560}:${TEXT_PORT:-5560}"]
    environment: { <<: *telemetry, TEXT_ADDRESS: "text:${TEXT_PORT:-5560}" }

  # ── transfer ──────────────────────────────────────────────────────────────────────────────────

  transfer:
    <<: *role
    profiles: [transfer]
    image: localhost/ensemble/transfer-server:dev
    build: { <<: *build, args: { <<: *build-args, ROLE: transfer-server } }
    ports:
      - "127.0.0.1:${TRANSFER_PORT:-12300}:${TRANSFER_PORT:-12300}/udp"
      - "127.0.0.1:${TRANSFER_SIDE_PORT:-50131}:${TRANSFER_SIDE_PORT:-50131}"
    volumes: ["transfer:/data"]
    environment:
      <<: *telemetry
      TRANSFER_ADDRESS: "transfer:${TRANSFER_PORT:-12300}"
      TRANSFER_SIDE_ADDRESS: "transfer:${TRANSFER_SIDE_PORT:-50131}"
      TRANSFER_DIRECTORY: /data
      # Empty: transfers are not encrypted.
      TRANSFER_KEY: ${TRANSFER_KEY:-}

  # ── primes ────────────────────────────────────────────────────────────────────────────────────

  primes:
    <<: *role
    profiles: [primes]
    image: localhost/ensemble/primes-server:dev
    build: { <<: *build, args: { <<: *build-args, ROLE: primes-server } }
    ports:
      - "127.0.0.1:${PRIMES_PORT:-5550}:${PRIMES_PORT:-5550}"
      - "127.0.0.1:${PRIMES_SIDE_PORT:-50132}:${PRIMES_SIDE_PORT:-50132}"
    environment:
      <<: *telemetry
      PRIMES_HOST: 0.0.0.0
      PRIMES_PORT: ${PRIMES_PORT:-5550}
      PRIMES_SIDE_PORT: ${PRIMES_SIDE_PORT:-50132}

  # ── the broker and its workers ────────────────────────────────────────────────────────────────

  broker:
    <<: *broker-role
    image: localhost/ensemble/broker:dev
    # BROKER_MAX_QUEUE_BYTES for the requests, and for each of about 25 stalled subscribers.
    mem_limit: ${MEMORY_LIMIT:-4g}
    build: { <<: *build, args: { <<: *build-args, ROLE: broker } }
    ports:
      - "127.0.0.1:${BROKER_CLIENT_INPUTS:-5555}:${BROKER_CLIENT_INPUTS:-5555}"
      - "127.0.0.1:${BROKER_CLIENT_OUTPUTS:-5556}:${BROKER_CLIENT_OUTPUTS:-5556}"
      - "127.0.0.1:${BROKER_WORKER_INPUTS:-5557}:${BROKER_WORKER_INPUTS:-5557}"
      - "127.0.0.1:${BROKER_WORKER_OUTPUTS:-5558}:${BROKER_WORKER_OUTPUTS:-5558}"
      - "127.0.0.1:${BROKER_SERVICE_PORT:-5559}:${BROKER_SERVICE_PORT:-5559}"
      - "127.0.0.1:${BROKER_SIDE_PORT:-50133}:${BROKER_SIDE_PORT:-50133}"
    environment:
      <<: *telemetry
      BROKER_HOST: 0.0.0.0
      BROKER_CLIENT_INPUTS: ${BROKER_CLIENT_INPUTS:-5555}
      BROKER_CLIENT_OUTPUTS: ${BROKER_CLIENT_OUTPUTS:-5556}
      BROKER_WORKER_INPUTS: ${BROKER_WORKER_INPUTS:-5557}
      BROKER_WORKER_OUTPUTS: ${BROKER_WORKER_OUTPUTS:-5558}
      BROKER_SERVICE_PORT: ${BROKER_SERVICE_PORT:-5559}
      BROKER_SIDE_PORT: ${BROKER_SIDE_PORT:-50133}

  broker-prime:
    <<: *broker-role
    image: localhost/ensemble/broker-prime:dev
    healthcheck: *readiness
    build: { <<: *build, args: { <<: *build-args, ROLE: broker-prime } }
    ports: ["127.0.0.1:${BROKER_PRIME_SIDE_PORT:-50134}:${BROKER_PRIME_SIDE_PORT:-50134}"]
    environment:
      <<: *broker-worker-environment
      BROKER_SIDE_PORT: ${BROKER_PRIME_SIDE_PORT:-50134}

  broker-prime-2:
    <<: *broker-role
    image: localhost/ensemble/broker-prime:dev
    healthcheck: *readiness
    ports: ["127.0.0.1:${BROKER_PRIME_2_SIDE_PORT:-50136}:${BROKER_PRIME_2_SIDE_PORT:-50136}"]
    environment:
      <<: *broker-worker-environment
      BROKER_ID: prime-2
      BROKER_SIDE_PORT: ${BROKER_PRIME_2_SIDE_PORT:-50136}

  broker-gcd:
    <<: *broker-role
    image: localhost/ensemble/broker-gcd:dev
    healthcheck: *readiness
    build: { <<: *build, args: { <<: *build-args, ROLE: broker-gcd } }
    ports: ["127.0.0.1:${BROKER_GCD_SIDE_PORT:-50135}:${BROKER_GCD_SIDE_PORT:-50135}"]
    environment:
      <<: *broker-worker-environment
      BROKER_SIDE_PORT: ${BROKER_GCD_SIDE_PORT:-50135}

  broker-gcd-2:
    <<: *broker-role
    image: localhost/ensemble/broker-gcd:dev
    healthcheck: *readiness
    ports: ["127.0.0.1:${BROKER_GCD_2_SIDE_PORT:-50137}:${BROKER_GCD_2_SIDE_PORT:-50137}"]
    environment:
      <<: *broker-worker-environment
      BROKER_ID: gcd-2
      BROKER_SIDE_PORT: ${BROKER_GCD_2_SIDE_PORT:-50137}

  # ── pipeline ──────────────────────────────────────────────────────────────────────────────────

  pipeline-registry:
    <<: *pipeline-role
    image: localhost/ensemble/pipeline-registry:dev
    build: { <<: *build, args: { <<: *build-args, ROLE: pipeline-registry } }
    hostname: pipeline-registry
    ports:
      - "127.0.0.1:${PIPELINE_REGISTRY_PORT:-12345}:${PIPELINE_REGISTRY_PORT:-12345}"
      - "127.0.0.1:${PIPELINE_REGISTRY_SIDE_PORT:-50141}:${PIPELINE_REGISTRY_SIDE_PORT:-50141}"
    volumes: ["pipeline-registry:/data"]
    environment:
      <<: *telemetry
      PIPELINE_ADDRESS: pipeline-registry:${PIPELINE_REGISTRY_PORT:-12345}
      PIPELINE_SIDE_ADDRESS: pipeline-registry:${PIPELINE_REGISTRY_SIDE_PORT:-50141}
      PIPELINE_DIRECTORY: /data

  pipeline-source:
    <<: *pipeline-role
    image: localhost/ensemble/pipeline-source:dev
    build: { <<: *build, args: { <<: *build-args, ROLE: pipeline-source } }
    hostname: pipeline-source
    ports:
      - "127.0.0.1:${PIPELINE_SOURCE_PORT:-12346}:${PIPELINE_SOURCE_PORT:-12346}"
      - "127.0.0.1:${PIPELINE_SOURCE_TLS_PORT:-12347}:${PIPELINE_SOURCE_TLS_PORT:-12347}"
      - "127.0.0.1:${PIPELINE_SOURCE_SIDE_PORT:-50142}:${PIPELINE_SOURCE_SIDE_PORT:-50142}"
    environment:
      <<: *pipeline-environment
      PIPELINE_ID: source
      PIPELINE_ADDRESS: pipeline-source:${PIPELINE_SOURCE_PORT:-12346}
      PIPELINE_TLS_ADDRESS: pipeline-source:${PIPELINE_SOURCE_TLS_PORT:-12347}
      PIPELINE_SIDE_ADDRESS: pipeline-source:${PIPELINE_SOURCE_SIDE_PORT:-50142}

  pipeline-worker-1:
    <<: *pipeline-role
    image: localhost/ensemble/pipeline-worker:dev
    build: { <<: *build, args: { <<: *build-args, ROLE: pipeline-worker } }
    hostname: pipeline-worker-1
    ports:
      - "127.0.0.1:${PIPELINE_WORKER_1_PORT:-12351}:${PIPELINE_WORKER_1_PORT:-12351}"
      - "127.0.0.1:${PIPELINE_WORKER_1_SIDE_PORT:-50143}:${PIPELINE_WORKER_1_SIDE_PORT:-50143}"
    environment:
      <<: *pipeline-environment
      PIPELINE_ID: worker-1
      PIPELINE_ADDRESS: pipeline-worker-1:${PIPELINE_WORKER_1_PORT:-12351}
      PIPELINE_SIDE_ADDRESS: pipeline-worker-1:${PIPELINE_WORKER_1_SIDE_PORT:-50143}

  pipeline-worker-2:
    <<: *pipeline-role
    image: localhost/ensemble/pipeline-worker:dev
    hostname: pipeline-worker-2
    ports:
      - "127.0.0.1:${PIPELINE_WORKER_2_PORT:-12352}:${PIPELINE_WORKER_2_PORT:-12352}"
      - "127.0.0.1:${PIPELINE_WORKER_2_SIDE_PORT:-50144}:${PIPELINE_WORKER_2_SIDE_PORT:-50144}"
    environment:
      <<: *pipeline-environment
      PIPELINE_ID: worker-2
      PIPELINE_ADDRESS: pipeline-worker-2:${PIPELINE_WORKER_2_PORT:-12352}
      PIPELINE_SIDE_ADDRESS: pipeline-worker-2:${PIPELINE_WORKER_2_SIDE_PORT:-50144}

  pipeline-worker-3:
    <<: *pipeline-role
    image: localhost/ensemble/pipeline-worker:dev
    hostname: pipeline-worker-3
    ports:
      - "127.0.0.1:${PIPELINE_WORKER_3_PORT:-12353}:${PIPELINE_WORKER_3_PORT:-12353}"
      - "127.0.0.1:${PIPELINE_WORKER_3_SIDE_PORT:-50145}:${PIPELINE_WORKER_3_SIDE_PORT:-50145}"
    environment:
      <<: *pipeline-environment
      PIPELINE_ID: worker-3
      PIPELINE_ADDRESS: pipeline-worker-3:${PIPELINE_WORKER_3_PORT:-12353}
      PIPELINE_SIDE_ADDRESS: pipeline-worker-3:${PIPELINE_WORKER_3_SIDE_PORT:-50145}

  pipeline-master-1:
    <<: *pipeline-master
    image: localhost/ensemble/pipeline-master:dev
    build: { <<: *build, args: { <<: *build-args, ROLE: pipeline-master } }
    hostname: pipeline-master-1
    ports: ["127.0.0.1:${PIPELINE_MASTER_1_PORT:-50146}:${PIPELINE_MASTER_1_PORT:-50146}"]
    environment:
      <<: *pipeline-environment
      PIPELINE_ID: master-1
      PIPELINE_INTERVAL_MS: ${PIPELINE_INTERVAL_MS:-}
      PIPELINE_SIDE_ADDRESS: pipeline-master-1:${PIPELINE_MASTER_1_PORT:-50146}

  pipeline-master-2:
    <<: *pipeline-master
    image: localhost/ensemble/pipeline-master:dev
    hostname: pipeline-master-2
    ports: ["127.0.0.1:${PIPELINE_MASTER_2_PORT:-50147}:${PIPELINE_MASTER_2_PORT:-50147}"]
    environment:
      <<: *pipeline-environment
      PIPELINE_ID: master-2
      PIPELINE_INTERVAL_MS: ${PIPELINE_INTERVAL_MS:-}
      PIPELINE_SIDE_ADDRESS: pipeline-master-2:${PIPELINE_MASTER_2_PORT:-50147}

  # ── tokenring ─────────────────────────────────────────────────────────────────────────────────

  tokenring-1:
    <<: *tokenring-node
    build: { <<: *build, args: { <<: *build-args, ROLE: tokenring-node } }
    hostname: tokenring-1
    ports: ["127.0.0.1:${TOKENRING_1_PORT:-50091}:${TOKENRING_1_PORT:-50091}"]
    volumes: ["tokenring-1:/data"]
    environment: { <<: *tokenring-environment, TOKENRING_ID: tokenring-1 }

  tokenring-2:
    <<: *tokenring-node
    hostname: tokenring-2
    ports: ["127.0.0.1:${TOKENRING_2_PORT:-50092}:${TOKENRING_2_PORT:-50092}"]
    volumes: ["tokenring-2:/data"]
    environment: { <<: *tokenring-environment, TOKENRING_ID: tokenring-2 }

  tokenring-3:
    <<: *tokenring-node
    hostname: tokenring-3
    ports: ["127.0.0.1:${TOKENRING_3_PORT:-50093}:${TOKENRING_3_PORT:-50093}"]
    volumes: ["tokenring-3:/data"]
    environment: { <<: *tokenring-environment, TOKENRING_ID: tokenring-3 }

  tokenring-4:
    <<: *tokenring-node
    hostname: tokenring-4
    ports: ["127.0.0.1:${TOKENRING_4_PORT:-50094}:${TOKENRING_4_PORT:-50094}"]
    volumes: ["tokenring-4:/data"]
    environment: { <<: *tokenring-environment, TOKENRING_ID: tokenring-4 }

  tokenring-5:
    <<: *tokenring-node
    hostname: tokenring-5
    ports: ["127.0.0.1:${TOKENRING_5_PORT:-50095}:${TOKENRING_5_PORT:-50095}"]
    volumes: ["tokenring-5:/data"]
    environment: { <<: *tokenring-environment, TOKENRING_ID: tokenring-5 }

  # ── collector: shows exported traces and metrics ──────────────────────────────────────────────

  # `docker compose --env-file docker/collector.env up --build` starts it with the overlay. For
  # another system, add `COMPOSE_PROFILES=raft,collector` before the command.
  collector:
    <<: *container
    profiles: [collector]
    image: otel/opentelemetry-collector-contrib:0.139.0
    command: [--config=/etc/collector.yaml]
    ports: ["127.0.0.1:${COLLECTOR_PORT:-14317}:4317"]
    volumes: ["./docker/collector.yaml:/etc/collector.yaml:ro,z"]

  jaeger:
    <<: *container
    profiles: [collector]
    image: jaegertracing/jaeger:2.11.0
    ports: ["127.0.0.1:${JAEGER_PORT:-16686}:16686"]
    tmpfs: ["/tmp:mode=1777"]

  prometheus:
    <<: *container
    profiles: [collector]
    image: prom/prometheus:v3.7.3
    command: [--config.file=/etc/prometheus.yaml, --storage.tsdb.path=/prometheus]
    ports: ["127.0.0.1:${PROMETHEUS_PORT:-9090}:9090"]
    volumes: ["./docker/prometheus.yaml:/etc/prometheus.yaml:ro,z", "prometheus:/prometheus"]

  grafana:
    <<: *container
    profiles: [collector]
    image: grafana/grafana:12.2.1
    ports: ["127.0.0.1:${GRAFANA_PORT:-3000}:3000"]
    volumes: ["./docker/grafana:/etc/grafana/provisioning:ro,z"]
    tmpfs: ["/var/lib/grafana:mode=1777", "/tmp:mode=1777"]
    environment:
      # Visitors read without a login, and the default password opens nothing.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_BASIC_ENABLED: "false"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/provisioning/dashboards/ensemble.json
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_PLUGINS_PREINSTALL_DISABLED: "true"

# All containers share the default network, for which Docker chooses a subnet that is not in use.
networks:
  # The link between the two hosts of the overlay. This machine gets neither an address on it nor a
  # route to it, because many home networks have the same subnet.
  overlay:
    internal: true
    driver_opts: { com.docker.network.bridge.inhibit_ipv4: "true" }
    ipam:
      config:
        # By default the gateway would be 192.168.1.1, which is the first host.
        - subnet: ${OVERLAY_SUBNET:-192.168.1.0/24}
          gateway: ${OVERLAY_GATEWAY:-192.168.1.254}
          # The range for containers without a fixed address, without the addresses of the hosts.
          ip_range: ${OVERLAY_RANGE:-192.168.1.128/25}

# Data that remains until `docker compose -p ensemble down --volumes`.
volumes:
  raft-1:
  raft-2:
  raft-3:
  raft-4:
  raft-5:
  chord-registry:
  pipeline-registry:
  tasks:
  tasks-worker-1:
  tasks-worker-2:
  tasks-worker-3:
  secrets:
  tokenring-1:
  tokenring-2:
  tokenring-3:
  tokenring-4:
  tokenring-5:
  postgres:
  prometheus:
  transfer:
