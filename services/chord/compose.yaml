# Chord: a registry, and six nodes of a hash ring.
#
#   docker compose up --build    in containers, from this directory
#   ensemble up chord            as local processes, from a copy of this file in the binary
name: ensemble
include: [../../docker/shared.yaml]

# How `ensemble scale` derives other sizes from this file: see docs/containers.md.
x-sizes:
  chord: { nodes: { chord: 20100 }, max: 64, id_bits: CHORD_BITS }

x-environment: &environment
  CHORD_REGISTRY: chord-registry:${CHORD_REGISTRY_PORT:-50080}
  # This stays empty, because the nodes get it from the registry.
  CHORD_BITS: ""
  # An empty value selects the role's default.
  CHORD_STABILIZE_MS: ${CHORD_STABILIZE_MS:-}
  CHORD_RPC_TIMEOUT_MS: ${CHORD_RPC_TIMEOUT_MS:-}

x-node: &node
  extends: { file: ../../docker/base.yaml, service: role }
  image: localhost/ensemble/chord-node:dev
  # A node that leaves the ring on request exits with 0, and must stay down.
  restart: on-failure
  # A stopping node hands over its keys for up to 7 s, and may need 14 s more to leave.
  stop_grace_period: 25s
  # The buffers, and four times CHORD_STORE_MIB.
  mem_limit: ${MEMORY_LIMIT:-2g}
  # A check costs more than an idle node does, so checks are rare, and nodes don't wait for each
  # other's. The registry admits them in order instead.
  healthcheck:
    test: [CMD, /role, health, ensemble.chord.v1.NodeService]
    interval: 10s
    start_period: 60s
    retries: 6

services:
  chord-registry:
    extends: { file: ../../docker/base.yaml, service: role-with-build }
    build: { args: { ROLE: chord-registry } }
    image: localhost/ensemble/chord-registry:dev
    stop_grace_period: 25s
    hostname: chord-registry
    ports: ["127.0.0.1:${CHORD_REGISTRY_PORT:-50080}:${CHORD_REGISTRY_PORT:-50080}"]
    volumes: ["chord-registry:/data"]
    # The first node waits for this check.
    healthcheck:
      test: [CMD, /role, health, ensemble.chord.v1.RegistryService]
      interval: 3s
      retries: 20
    environment:
      CHORD_ADDRESS: chord-registry:${CHORD_REGISTRY_PORT:-50080}
      # m, the number of bits in an id.
      CHORD_BITS: ${CHORD_BITS:-5}
      # How long the registry keeps a silent node.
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
    <<: *node
    extends: { file: ../../docker/base.yaml, service: role-with-build }
    build: { args: { ROLE: chord-node } }
    hostname: chord-1
    depends_on: { chord-registry: { condition: service_healthy } }
    ports: ["127.0.0.1:${CHORD_1_PORT:-50081}:${CHORD_1_PORT:-50081}"]
    environment: { <<: *environment, CHORD_ADDRESS: "chord-1:${CHORD_1_PORT:-50081}" }

  chord-2:
    <<: *node
    hostname: chord-2
    depends_on: { chord-1: { condition: service_started } }
    ports: ["127.0.0.1:${CHORD_2_PORT:-50082}:${CHORD_2_PORT:-50082}"]
    environment: { <<: *environment, CHORD_ADDRESS: "chord-2:${CHORD_2_PORT:-50082}" }

  chord-3:
    <<: *node
    hostname: chord-3
    depends_on: { chord-2: { condition: service_started } }
    ports: ["127.0.0.1:${CHORD_3_PORT:-50083}:${CHORD_3_PORT:-50083}"]
    environment: { <<: *environment, CHORD_ADDRESS: "chord-3:${CHORD_3_PORT:-50083}" }

  chord-4:
    <<: *node
    hostname: chord-4
    depends_on: { chord-3: { condition: service_started } }
    ports: ["127.0.0.1:${CHORD_4_PORT:-50084}:${CHORD_4_PORT:-50084}"]
    environment: { <<: *environment, CHORD_ADDRESS: "chord-4:${CHORD_4_PORT:-50084}" }

  chord-5:
    <<: *node
    hostname: chord-5
    depends_on: { chord-4: { condition: service_started } }
    ports: ["127.0.0.1:${CHORD_5_PORT:-50085}:${CHORD_5_PORT:-50085}"]
    environment: { <<: *environment, CHORD_ADDRESS: "chord-5:${CHORD_5_PORT:-50085}" }

  chord-6:
    <<: *node
    hostname: chord-6
    depends_on: { chord-5: { condition: service_started } }
    ports: ["127.0.0.1:${CHORD_6_PORT:-50086}:${CHORD_6_PORT:-50086}"]
    environment: { <<: *environment, CHORD_ADDRESS: "chord-6:${CHORD_6_PORT:-50086}" }

  console:
    extends: { file: ../../docker/console.yaml, service: console }
    build: { args: { SYSTEMS: "${CONSOLE_SYSTEMS:-chord}" } }
    image: localhost/ensemble/console:${CONSOLE_SYSTEMS:-chord}

# The data remains until `docker compose down --volumes`.
volumes:
  chord-registry:
