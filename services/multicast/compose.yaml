# Multicast: five nodes of a totally ordered chat.
#
#   docker compose up --build    in containers, from this directory
#   ensemble up multicast        as local processes, from a copy of this file in the binary
name: ensemble
include: [../../docker/shared.yaml]

# How `ensemble scale` derives other sizes from this file: see docs/containers.md.
x-sizes:
  multicast: { nodes: { multicast: 20400 }, max: 15, join: MULTICAST_ADDRESS }

x-environment: &environment
  MULTICAST_NODES: >-
    1=multicast-1:${MULTICAST_1_PORT:-50111},
    2=multicast-2:${MULTICAST_2_PORT:-50112},
    3=multicast-3:${MULTICAST_3_PORT:-50113},
    4=multicast-4:${MULTICAST_4_PORT:-50114},
    5=multicast-5:${MULTICAST_5_PORT:-50115}

x-node: &node
  extends: { file: ../../docker/base.yaml, service: role }
  image: localhost/ensemble/multicast-node:dev
  # A node is ready while it is a member of the group.
  healthcheck: { test: [CMD, /role, health, ensemble.multicast.v1.MulticastService] }

services:
  multicast-1:
    <<: *node
    extends: { file: ../../docker/base.yaml, service: role-with-build }
    build: { args: { ROLE: multicast-node } }
    hostname: multicast-1
    ports: ["127.0.0.1:${MULTICAST_1_PORT:-50111}:${MULTICAST_1_PORT:-50111}"]
    environment: { <<: *environment, MULTICAST_ID: "1" }

  multicast-2:
    <<: *node
    hostname: multicast-2
    ports: ["127.0.0.1:${MULTICAST_2_PORT:-50112}:${MULTICAST_2_PORT:-50112}"]
    environment: { <<: *environment, MULTICAST_ID: "2" }

  multicast-3:
    <<: *node
    hostname: multicast-3
    ports: ["127.0.0.1:${MULTICAST_3_PORT:-50113}:${MULTICAST_3_PORT:-50113}"]
    environment: { <<: *environment, MULTICAST_ID: "3" }

  multicast-4:
    <<: *node
    hostname: multicast-4
    ports: ["127.0.0.1:${MULTICAST_4_PORT:-50114}:${MULTICAST_4_PORT:-50114}"]
    environment: { <<: *environment, MULTICAST_ID: "4" }

  multicast-5:
    <<: *node
    hostname: multicast-5
    ports: ["127.0.0.1:${MULTICAST_5_PORT:-50115}:${MULTICAST_5_PORT:-50115}"]
    environment: { <<: *environment, MULTICAST_ID: "5" }

  console:
    extends: { file: ../../docker/console.yaml, service: console }
    build: { args: { SYSTEMS: "${CONSOLE_SYSTEMS:-multicast}" } }
    image: localhost/ensemble/console:${CONSOLE_SYSTEMS:-multicast}
