# What all services have in common. The topologies pull these in with `extends`.
#
# If several services have the same image, only the first one extends a `…-with-build` service. A
# second build would give the image a new id, and Docker would restart its containers.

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

x-program: &program
  <<: *container
  pull_policy: never
  # Without a further argument, `health` tests whether the process is alive. With `readiness` or the
  # name of a gRPC service, it tests whether the process is ready for requests.
  healthcheck: { test: [CMD, /role, health], interval: 5s, timeout: 5s, retries: 3 }

x-role: &role
  <<: *program
  environment:
    # Spans go to the console, which forwards them to a collector if there is one. Metrics go only
    # to a collector. An empty variable counts as unset.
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

# The service adds the argument ROLE.
x-build: &build
  context: ..
  dockerfile: docker/Dockerfile
  args:
    # Whichever image of a topology is built first also compiles the console, which saves time.
    SYSTEMS: ${CONSOLE_SYSTEMS:-own}
    VERSION: ${ENSEMBLE_VERSION:-unreleased}
    REVISION: ${ENSEMBLE_REVISION:-unknown}
    CREATED: ${ENSEMBLE_CREATED:-1970-01-01T00:00:00Z}
    SOURCE: ${ENSEMBLE_SOURCE:-unknown}
    PROGRAMS: ${IMAGE_PROGRAMS:-compile}

services:
  # Any hardened container.
  container: *container
  # One of our images.
  program: *program
  program-with-build: { <<: *program, build: *build }
  # A node of a system, which sends its traces to the console.
  role: *role
  role-with-build: { <<: *role, build: *build }
