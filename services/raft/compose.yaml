# Raft: five nodes of a replicated key-value store.
#
#   docker compose up --build    in containers, from this directory
#   ensemble up raft             as local processes, from a copy of this file in the binary
name: ensemble
include: [../../docker/shared.yaml]

# How `ensemble scale` derives other sizes from this file: see docs/containers.md.
x-sizes:
  raft: { nodes: { raft: 20000 }, max: 9, join: RAFT_ADDRESS, marker: new-cluster }

x-environment: &environment
  RAFT_DIRECTORY: /data
  RAFT_CLIENT_HOST: ${RAFT_CLIENT_HOST:-}
  RAFT_MEMBERS: >-
    1=raft-1:${RAFT_1_PORT:-50071},
    2=raft-2:${RAFT_2_PORT:-50072},
    3=raft-3:${RAFT_3_PORT:-50073},
    4=raft-4:${RAFT_4_PORT:-50074},
    5=raft-5:${RAFT_5_PORT:-50075}

x-node: &node
  extends: { file: ../../docker/base.yaml, service: role }
  image: localhost/ensemble/raft-node:dev
  # Five times RAFT_STORE_MIB, plus 768 MiB for buffers.
  mem_limit: ${MEMORY_LIMIT:-11g}
  # A node is ready while it knows a leader.
  healthcheck: { test: [CMD, /role, health, etcdserverpb.KV] }

services:
  raft-1:
    <<: *node
    extends: { file: ../../docker/base.yaml, service: role-with-build }
    build: { args: { ROLE: raft-node } }
    hostname: raft-1
    ports: ["127.0.0.1:${RAFT_1_PORT:-50071}:${RAFT_1_PORT:-50071}"]
    volumes: ["raft-1:/data"]
    environment: { <<: *environment, RAFT_ID: "1" }

  raft-2:
    <<: *node
    hostname: raft-2
    ports: ["127.0.0.1:${RAFT_2_PORT:-50072}:${RAFT_2_PORT:-50072}"]
    volumes: ["raft-2:/data"]
    environment: { <<: *environment, RAFT_ID: "2" }

  raft-3:
    <<: *node
    hostname: raft-3
    ports: ["127.0.0.1:${RAFT_3_PORT:-50073}:${RAFT_3_PORT:-50073}"]
    volumes: ["raft-3:/data"]
    environment: { <<: *environment, RAFT_ID: "3" }

  raft-4:
    <<: *node
    hostname: raft-4
    ports: ["127.0.0.1:${RAFT_4_PORT:-50074}:${RAFT_4_PORT:-50074}"]
    volumes: ["raft-4:/data"]
    environment: { <<: *environment, RAFT_ID: "4" }

  raft-5:
    <<: *node
    hostname: raft-5
    ports: ["127.0.0.1:${RAFT_5_PORT:-50075}:${RAFT_5_PORT:-50075}"]
    volumes: ["raft-5:/data"]
    environment: { <<: *environment, RAFT_ID: "5" }

  console:
    extends: { file: ../../docker/console.yaml, service: console }
    build: { args: { SYSTEMS: "${CONSOLE_SYSTEMS:-raft}" } }
    image: localhost/ensemble/console:${CONSOLE_SYSTEMS:-raft}

# The data remains until `docker compose down --volumes`.
volumes:
  raft-1:
  raft-2:
  raft-3:
  raft-4:
  raft-5:
