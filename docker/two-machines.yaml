# Runs the overlay on two machines: see docs/two-machines.md. HOST_1 and HOST_2 are their addresses.
#
# Each process listens on its container's own address, and Docker publishes the port on the
# machine's address. `network_mode: host` would not work under Docker Desktop, where the "host" is a
# virtual machine that doesn't have that address.

x-machines:
  - ${HOST_1:?set it to the address of the first machine}
  - ${HOST_2:?set it to the address of the second machine}

# The console shows these processes, and `ensemble overlay` reads them from a container's label.
x-nodes: &nodes >-
  overlay-a=${HOST_1}:${OVERLAY_A_PORT:-50051},
  overlay-b=${HOST_1}:${OVERLAY_B_PORT:-50052},
  overlay-c=${HOST_2}:${OVERLAY_C_PORT:-50053},
  overlay-d=${HOST_1}:${OVERLAY_D_PORT:-50054},
  overlay-e=${HOST_2}:${OVERLAY_E_PORT:-50055},
  overlay-f=${HOST_2}:${OVERLAY_F_PORT:-50056}

# Both machines' consoles receive the spans of every process.
x-spans: &spans { ENSEMBLE_SHARE_SPANS: "on" }

x-build: &build { context: ., dockerfile: docker/Dockerfile }
x-args: &args { PROGRAMS: "${IMAGE_PROGRAMS:-compile}" }

# `!reset` removes values of compose.yaml: here a process needs no container that holds its address.
services:
  # No command selects this profile, so these two containers never start.
  host-1: { profiles: [one-machine] }
  host-2: { profiles: [one-machine] }

  # Each machine has a console, which shows all six processes.
  console:
    environment:
      CONSOLE_NODES: *nodes

  overlay-a:
    profiles: [host-1]
    labels: { ensemble.nodes: *nodes }
    restart: always
    network_mode: !reset null
    depends_on: !reset []
    ports: ["${HOST_1}:${OVERLAY_A_PORT:-50051}:${OVERLAY_A_PORT:-50051}"]
    environment: { <<: *spans, ENSEMBLE_LISTEN: "0.0.0.0:${OVERLAY_A_PORT:-50051}" }

  overlay-b:
    profiles: [host-1]
    labels: { ensemble.nodes: *nodes }
    restart: always
    network_mode: !reset null
    depends_on: !reset []
    ports: ["${HOST_1}:${OVERLAY_B_PORT:-50052}:${OVERLAY_B_PORT:-50052}"]
    environment: { <<: *spans, ENSEMBLE_LISTEN: "0.0.0.0:${OVERLAY_B_PORT:-50052}" }

  overlay-c:
    profiles: [host-2]
    labels: { ensemble.nodes: *nodes }
    restart: always
    network_mode: !reset null
    depends_on: !reset []
    ports: ["${HOST_2}:${OVERLAY_C_PORT:-50053}:${OVERLAY_C_PORT:-50053}"]
    environment: { <<: *spans, ENSEMBLE_LISTEN: "0.0.0.0:${OVERLAY_C_PORT:-50053}" }

  overlay-d:
    profiles: [host-1]
    labels: { ensemble.nodes: *nodes }
    restart: always
    network_mode: !reset null
    depends_on: !reset []
    ports: ["${HOST_1}:${OVERLAY_D_PORT:-50054}:${OVERLAY_D_PORT:-50054}"]
    environment: { <<: *spans, ENSEMBLE_LISTEN: "0.0.0.0:${OVERLAY_D_PORT:-50054}" }
    build: { <<: *build, args: { <<: *args, ROLE: overlay-worker } }

  overlay-e:
    profiles: [host-2]
    labels: { ensemble.nodes: *nodes }
    restart: always
    network_mode: !reset null
    depends_on: !reset []
    ports: ["${HOST_2}:${OVERLAY_E_PORT:-50055}:${OVERLAY_E_PORT:-50055}"]
    environment: { <<: *spans, ENSEMBLE_LISTEN: "0.0.0.0:${OVERLAY_E_PORT:-50055}" }
    build: { <<: *build, args: { <<: *args, ROLE: overlay-team-leader } }

  overlay-f:
    profiles: [host-2]
    labels: { ensemble.nodes: *nodes }
    restart: always
    network_mode: !reset null
    depends_on: !reset []
    ports: ["${HOST_2}:${OVERLAY_F_PORT:-50056}:${OVERLAY_F_PORT:-50056}"]
    environment: { <<: *spans, ENSEMBLE_LISTEN: "0.0.0.0:${OVERLAY_F_PORT:-50056}" }
