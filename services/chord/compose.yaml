# Chord: a registry, and six nodes of a hash ring.
#
#   docker compose up --build    in containers, from this directory
#   ensemble up chord            as local processes, from a copy of this file in the binary
name: ensemble
include: [../../docker/shared.yaml]

# How `ensemble scale` derives other sizes from this file: see docs/containers.md.
x-sizes:
  chord: { nodes: { chord: 20100 }, max: 64, id_bits: CHORD_BITS, keeps_size: true }

x-environment: &environment
  CHORD_REGISTRY: chord-registry:${CHORD_REGISTRY_PORT:-50080}
  CHORD_DIRECTORY: /data
  # This stays empty, because the nodes get it from the registry.
  CHORD_BITS: ""
  # An empty value selects the role's default.
  CHORD_STABILIZE_MS: ${CHORD_STABILIZE_MS:-}
  CHORD_RPC_TIMEOUT_MS: ${CHORD_RPC_TIMEOUT_MS:-}

x-node: &node
  extends: { file: ../../docker/base.yaml, service: role }
  image: localhost/ensemble/chord-node:dev
  # The nodes must not depend on each other. Compose would stop them one at a time, and the last one
  # would end up with the only copy of every key.
  depends_on: { chord-registry: { condition: service_healthy } }
  # A node that leaves the ring on request exits with 0, and must stay down.
  restart: on-failure
  # A stopping node hands over its keys for up to 7 s, and may need 14 s more to leave.
  stop_grace_period: 25s
  # Five times CHORD_STORE_MIB, plus 768 MiB for buffers.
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
    # The nodes wait for this check.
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
    ports: ["127.0.0.1:${CHORD_1_PORT:-50081}:${CHORD_1_PORT:-50081}"]
    volumes: ["chord-1:/data"]
    environment: { <<: *environment, CHORD_ADDRESS: "chord-1:${CHORD_1_PORT:-50081}" }

  chord-2:
    <<: *node
    hostname: chord-2
    ports: ["127.0.0.1:${CHORD_2_PORT:-50082}:${CHORD_2_PORT:-50082}"]
    volumes: ["chord-2:/data"]
    environment: { <<: *environment, CHORD_ADDRESS: "chord-2:${CHORD_2_PORT:-50082}" }

  chord-3:
    <<: *node
    hostname: chord-3
    ports: ["127.0.0.1:${CHORD_3_PORT:-50083}:${CHORD_3_PORT:-50083}"]
    volumes: ["chord-3:/data"]
    environment: { <<: *environment, CHORD_ADDRESS: "chord-3:${CHORD_3_PORT:-50083}" }

  chord-4:
    <<: *node
    hostname: chord-4
    ports: ["127.0.0.1:${CHORD_4_PORT:-50084}:${CHORD_4_PORT:-50084}"]
    volumes: ["chord-4:/data"]
    environment: { <<: *environment, CHORD_ADDRESS: "chord-4:${CHORD_4_PORT:-50084}" }

  chord-5:
    <<: *node
    hostname: chord-5
    ports: ["127.0.0.1:${CHORD_5_PORT:-50085}:${CHORD_5_PORT:-50085}"]
    volumes: ["chord-5:/data"]
    environment: { <<: *environment, CHORD_ADDRESS: "chord-5:${CHORD_5_PORT:-50085}" }

  chord-6:
    <<: *node
    hostname: chord-6
    ports: ["127.0.0.1:${CHORD_6_PORT:-50086}:${CHORD_6_PORT:-50086}"]
    volumes: ["chord-6:/data"]
    environment: { <<: *environment, CHORD_ADDRESS: "chord-6:${CHORD_6_PORT:-50086}" }

  console:
    extends: { file: ../../docker/console.yaml, service: console }
    build: { args: { SYSTEMS: "${CONSOLE_SYSTEMS:-chord}" } }
    image: localhost/ensemble/console:${CONSOLE_SYSTEMS:-chord}

# The data remains until `docker compose down --volumes`.
volumes:
  chord-registry:
  chord-1:
  chord-2:
  chord-3:
  chord-4:
  chord-5:
  chord-6:
