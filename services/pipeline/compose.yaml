# The pipeline: a source, three workers, two masters and a registry.
#
#   docker compose up --build    in containers, from this directory
#   ensemble up pipeline         as local processes, from a copy of this file in the binary
name: ensemble
include: [../../docker/shared.yaml]

# How `ensemble scale` derives other sizes from this file: see docs/containers.md.
x-sizes:
  pipeline: { nodes: { pipeline-worker: 20900 }, max: 16 }

x-environment: &environment
  PIPELINE_REGISTRY: pipeline-registry:${PIPELINE_REGISTRY_SIDE_PORT:-50141}

x-master: &master
  extends: { file: ../../docker/base.yaml, service: role }
  image: localhost/ensemble/pipeline-master:dev
  # A master stops first, so that it can report the number that it has in progress.
  depends_on:
    pipeline-registry: &if-present { condition: service_started, required: false }
    pipeline-worker-1: *if-present
    pipeline-worker-2: *if-present
    pipeline-worker-3: *if-present

services:
  pipeline-registry:
    extends: { file: ../../docker/base.yaml, service: role-with-build }
    image: localhost/ensemble/pipeline-registry:dev
    build: { args: { ROLE: pipeline-registry } }
    hostname: pipeline-registry
    ports:
      - "127.0.0.1:${PIPELINE_REGISTRY_PORT:-12345}:${PIPELINE_REGISTRY_PORT:-12345}"
      - "127.0.0.1:${PIPELINE_REGISTRY_SIDE_PORT:-50141}:${PIPELINE_REGISTRY_SIDE_PORT:-50141}"
    volumes: ["pipeline-registry:/data"]
    environment:
      PIPELINE_ADDRESS: pipeline-registry:${PIPELINE_REGISTRY_PORT:-12345}
      PIPELINE_SIDE_ADDRESS: pipeline-registry:${PIPELINE_REGISTRY_SIDE_PORT:-50141}
      PIPELINE_DIRECTORY: /data

  pipeline-source:
    extends: { file: ../../docker/base.yaml, service: role-with-build }
    image: localhost/ensemble/pipeline-source:dev
    build: { args: { ROLE: pipeline-source } }
    hostname: pipeline-source
    ports:
      - "127.0.0.1:${PIPELINE_SOURCE_PORT:-12346}:${PIPELINE_SOURCE_PORT:-12346}"
      - "127.0.0.1:${PIPELINE_SOURCE_TLS_PORT:-12347}:${PIPELINE_SOURCE_TLS_PORT:-12347}"
      - "127.0.0.1:${PIPELINE_SOURCE_SIDE_PORT:-50142}:${PIPELINE_SOURCE_SIDE_PORT:-50142}"
    environment:
      <<: *environment
      PIPELINE_ID: source
      PIPELINE_ADDRESS: pipeline-source:${PIPELINE_SOURCE_PORT:-12346}
      PIPELINE_TLS_ADDRESS: pipeline-source:${PIPELINE_SOURCE_TLS_PORT:-12347}
      PIPELINE_SIDE_ADDRESS: pipeline-source:${PIPELINE_SOURCE_SIDE_PORT:-50142}

  pipeline-worker-1:
    extends: { file: ../../docker/base.yaml, service: role-with-build }
    image: localhost/ensemble/pipeline-worker:dev
    build: { args: { ROLE: pipeline-worker } }
    hostname: pipeline-worker-1
    ports:
      - "127.0.0.1:${PIPELINE_WORKER_1_PORT:-12351}:${PIPELINE_WORKER_1_PORT:-12351}"
      - "127.0.0.1:${PIPELINE_WORKER_1_SIDE_PORT:-50143}:${PIPELINE_WORKER_1_SIDE_PORT:-50143}"
    environment:
      <<: *environment
      PIPELINE_ID: worker-1
      PIPELINE_ADDRESS: pipeline-worker-1:${PIPELINE_WORKER_1_PORT:-12351}
      PIPELINE_SIDE_ADDRESS: pipeline-worker-1:${PIPELINE_WORKER_1_SIDE_PORT:-50143}

  pipeline-worker-2:
    extends: { file: ../../docker/base.yaml, service: role }
    image: localhost/ensemble/pipeline-worker:dev
    hostname: pipeline-worker-2
    ports:
      - "127.0.0.1:${PIPELINE_WORKER_2_PORT:-12352}:${PIPELINE_WORKER_2_PORT:-12352}"
      - "127.0.0.1:${PIPELINE_WORKER_2_SIDE_PORT:-50144}:${PIPELINE_WORKER_2_SIDE_PORT:-50144}"
    environment:
      <<: *environment
      PIPELINE_ID: worker-2
      PIPELINE_ADDRESS: pipeline-worker-2:${PIPELINE_WORKER_2_PORT:-12352}
      PIPELINE_SIDE_ADDRESS: pipeline-worker-2:${PIPELINE_WORKER_2_SIDE_PORT:-50144}

  pipeline-worker-3:
    extends: { file: ../../docker/base.yaml, service: role }
    image: localhost/ensemble/pipeline-worker:dev
    hostname: pipeline-worker-3
    ports:
      - "127.0.0.1:${PIPELINE_WORKER_3_PORT:-12353}:${PIPELINE_WORKER_3_PORT:-12353}"
      - "127.0.0.1:${PIPELINE_WORKER_3_SIDE_PORT:-50145}:${PIPELINE_WORKER_3_SIDE_PORT:-50145}"
    environment:
      <<: *environment
      PIPELINE_ID: worker-3
      PIPELINE_ADDRESS: pipeline-worker-3:${PIPELINE_WORKER_3_PORT:-12353}
      PIPELINE_SIDE_ADDRESS: pipeline-worker-3:${PIPELINE_WORKER_3_SIDE_PORT:-50145}

  pipeline-master-1:
    <<: *master
    extends: { file: ../../docker/base.yaml, service: role-with-build }
    build: { args: { ROLE: pipeline-master } }
    hostname: pipeline-master-1
    ports: ["127.0.0.1:${PIPELINE_MASTER_1_PORT:-50146}:${PIPELINE_MASTER_1_PORT:-50146}"]
    environment:
      <<: *environment
      PIPELINE_ID: master-1
      PIPELINE_INTERVAL_MS: ${PIPELINE_INTERVAL_MS:-}
      PIPELINE_SIDE_ADDRESS: pipeline-master-1:${PIPELINE_MASTER_1_PORT:-50146}

  pipeline-master-2:
    <<: *master
    hostname: pipeline-master-2
    ports: ["127.0.0.1:${PIPELINE_MASTER_2_PORT:-50147}:${PIPELINE_MASTER_2_PORT:-50147}"]
    environment:
      <<: *environment
      PIPELINE_ID: master-2
      PIPELINE_INTERVAL_MS: ${PIPELINE_INTERVAL_MS:-}
      PIPELINE_SIDE_ADDRESS: pipeline-master-2:${PIPELINE_MASTER_2_PORT:-50147}

  console:
    extends: { file: ../../docker/console.yaml, service: console }
    build: { args: { SYSTEMS: "${CONSOLE_SYSTEMS:-pipeline}" } }
    image: localhost/ensemble/console:${CONSOLE_SYSTEMS:-pipeline}

# The data remains until `docker compose down --volumes`.
volumes:
  pipeline-registry:
