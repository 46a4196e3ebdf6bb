# Gives the overlay's workers files and operations: see services/overlay/README.md.
#
#   export OVERLAY_DATA=./data
#   docker compose --file compose.yaml --file docker/overlay-data.yaml up --build

x-worker: &worker
  # The usual image can't run a script. This one has a shell, unless you name another base.
  build:
    context: .
    dockerfile: docker/Dockerfile
    args:
      ROLE: overlay-worker
      RUN_BASE: ${OVERLAY_RUN_BASE:-tools}
      PROGRAMS: ${IMAGE_PROGRAMS:-compile}
  environment:
    OVERLAY_DATA: /data
    OVERLAY_OPERATIONS: /operations
    OVERLAY_WITHOUT_TLS: ${OVERLAY_WITHOUT_TLS:-}
  volumes:
    - type: bind
      source: ${OVERLAY_DATA:?set it to a directory with the subdirectories C, D and F}
      target: /data
      read_only: true
    - type: bind
      source: ${OVERLAY_OPERATIONS:-./services/overlay/operations}
      target: /operations
      read_only: true

# Any of them may be the only worker on its machine, so each builds an image.
services:
  overlay-c: { <<: *worker, image: "localhost/ensemble/overlay-worker:c" }
  overlay-d: { <<: *worker, image: "localhost/ensemble/overlay-worker:d" }
  overlay-f: { <<: *worker, image: "localhost/ensemble/overlay-worker:f" }
