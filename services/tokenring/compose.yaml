# The token ring: five nodes that share one lock.
#
#   docker compose up --build    in containers, from this directory
#   ensemble up tokenring        as local processes, from a copy of this file in the binary
name: ensemble
include: [../../docker/shared.yaml]

# How `ensemble scale` derives other sizes from this file: see docs/containers.md.
x-sizes:
  tokenring: { nodes: { tokenring: 20500 }, max: 15, join: TOKENRING_ADDRESS }

x-environment: &environment
  TOKENRING_DIRECTORY: /data
  TOKENRING_MACHINES: >-
    tokenring-1=tokenring-1:${TOKENRING_1_PORT:-50091},
    tokenring-2=tokenring-2:${TOKENRING_2_PORT:-50092},
    tokenring-3=tokenring-3:${TOKENRING_3_PORT:-50093},
    tokenring-4=tokenring-4:${TOKENRING_4_PORT:-50094},
    tokenring-5=tokenring-5:${TOKENRING_5_PORT:-50095}

x-node: &node
  extends: { file: ../../docker/base.yaml, service: role }
  image: localhost/ensemble/tokenring-node:dev

services:
  tokenring-1:
    <<: *node
    extends: { file: ../../docker/base.yaml, service: role-with-build }
    build: { args: { ROLE: tokenring-node } }
    hostname: tokenring-1
    ports: ["127.0.0.1:${TOKENRING_1_PORT:-50091}:${TOKENRING_1_PORT:-50091}"]
    volumes: ["tokenring-1:/data"]
    environment: { <<: *environment, TOKENRING_ID: tokenring-1 }

  tokenring-2:
    <<: *node
    hostname: tokenring-2
    ports: ["127.0.0.1:${TOKENRING_2_PORT:-50092}:${TOKENRING_2_PORT:-50092}"]
    volumes: ["tokenring-2:/data"]
    environment: { <<: *environment, TOKENRING_ID: tokenring-2 }

  tokenring-3:
    <<: *node
    hostname: tokenring-3
    ports: ["127.0.0.1:${TOKENRING_3_PORT:-50093}:${TOKENRING_3_PORT:-50093}"]
    volumes: ["tokenring-3:/data"]
    environment: { <<: *environment, TOKENRING_ID: tokenring-3 }

  tokenring-4:
    <<: *node
    hostname: tokenring-4
    ports: ["127.0.0.1:${TOKENRING_4_PORT:-50094}:${TOKENRING_4_PORT:-50094}"]
    volumes: ["tokenring-4:/data"]
    environment: { <<: *environment, TOKENRING_ID: tokenring-4 }

  tokenring-5:
    <<: *node
    hostname: tokenring-5
    ports: ["127.0.0.1:${TOKENRING_5_PORT:-50095}:${TOKENRING_5_PORT:-50095}"]
    volumes: ["tokenring-5:/data"]
    environment: { <<: *environment, TOKENRING_ID: tokenring-5 }

  console:
    extends: { file: ../../docker/console.yaml, service: console }
    build: { args: { SYSTEMS: "${CONSOLE_SYSTEMS:-tokenring}" } }
    image: localhost/ensemble/console:${CONSOLE_SYSTEMS:-tokenring}

# The data remains until `docker compose down --volumes`.
volumes:
  tokenring-1:
  tokenring-2:
  tokenring-3:
  tokenring-4:
  tokenring-5:
