# Gossip: six members of a group.
#
#   docker compose up --build    in containers, from this directory
#   ensemble up gossip           as local processes, from a copy of this file in the binary
name: ensemble
include: [../../docker/shared.yaml]

# How `ensemble scale` derives other sizes from this file: see docs/containers.md.
x-sizes:
  gossip: { nodes: { gossip: 20200 }, max: 100 }

x-environment: &environment
  GOSSIP_PEERS: >-
    1=gossip-1:${GOSSIP_1_PORT:-50101},
    2=gossip-2:${GOSSIP_2_PORT:-50102},
    3=gossip-3:${GOSSIP_3_PORT:-50103},
    4=gossip-4:${GOSSIP_4_PORT:-50104},
    5=gossip-5:${GOSSIP_5_PORT:-50105},
    6=gossip-6:${GOSSIP_6_PORT:-50106}

x-node: &node
  extends: { file: ../../docker/base.yaml, service: role }
  image: localhost/ensemble/gossip-node:dev
  # A node is ready once it has caught up with the other members.
  healthcheck: { test: [CMD, /role, health, ensemble.gossip.v1.GossipService] }

services:
  gossip-1:
    <<: *node
    extends: { file: ../../docker/base.yaml, service: role-with-build }
    build: { args: { ROLE: gossip-node } }
    hostname: gossip-1
    ports: ["127.0.0.1:${GOSSIP_1_PORT:-50101}:${GOSSIP_1_PORT:-50101}"]
    environment:
      <<: *environment
      GOSSIP_ID: "1"
      GOSSIP_ADDRESS: gossip-1:${GOSSIP_1_PORT:-50101}

  gossip-2:
    <<: *node
    hostname: gossip-2
    ports: ["127.0.0.1:${GOSSIP_2_PORT:-50102}:${GOSSIP_2_PORT:-50102}"]
    environment:
      <<: *environment
      GOSSIP_ID: "2"
      GOSSIP_ADDRESS: gossip-2:${GOSSIP_2_PORT:-50102}

  gossip-3:
    <<: *node
    hostname: gossip-3
    ports: ["127.0.0.1:${GOSSIP_3_PORT:-50103}:${GOSSIP_3_PORT:-50103}"]
    environment:
      <<: *environment
      GOSSIP_ID: "3"
      GOSSIP_ADDRESS: gossip-3:${GOSSIP_3_PORT:-50103}

  gossip-4:
    <<: *node
    hostname: gossip-4
    ports: ["127.0.0.1:${GOSSIP_4_PORT:-50104}:${GOSSIP_4_PORT:-50104}"]
    environment:
      <<: *environment
      GOSSIP_ID: "4"
      GOSSIP_ADDRESS: gossip-4:${GOSSIP_4_PORT:-50104}

  gossip-5:
    <<: *node
    hostname: gossip-5
    ports: ["127.0.0.1:${GOSSIP_5_PORT:-50105}:${GOSSIP_5_PORT:-50105}"]
    environment:
      <<: *environment
      GOSSIP_ID: "5"
      GOSSIP_ADDRESS: gossip-5:${GOSSIP_5_PORT:-50105}

  gossip-6:
    <<: *node
    hostname: gossip-6
    ports: ["127.0.0.1:${GOSSIP_6_PORT:-50106}:${GOSSIP_6_PORT:-50106}"]
    environment:
      <<: *environment
      GOSSIP_ID: "6"
      GOSSIP_ADDRESS: gossip-6:${GOSSIP_6_PORT:-50106}

  console:
    extends: { file: ../../docker/console.yaml, service: console }
    build: { args: { SYSTEMS: "${CONSOLE_SYSTEMS:-gossip}" } }
    image: localhost/ensemble/console:${CONSOLE_SYSTEMS:-gossip}
