# Runs the steps of .ci/run and the ignored Rust tests side by side for every change, and the demo
# and fault tests on macOS and Windows for every change to main.
name: ci

on:
  push: { branches: [main] }
  pull_request:
  workflow_call:
    inputs:
      e2e-options: { description: "Options of scripts/e2e, such as --all", type: string }

permissions: { contents: read }

# A new commit cancels the run of its pull request, but never a run of main.
concurrency:
  group: ci-${{ github.event.pull_request.number || github.run_id }}
  cancel-in-progress: true

jobs:
  linux:
    name: ${{ matrix.name }} ${{ matrix.shard }}
    strategy:
      fail-fast: false
      matrix:
        name: [containers, kubernetes]
        # The full suite is too long for one machine's time limit. On two busy cores, the tests of
        # the longest shard took 65 minutes, after 35 minutes of builds.
        shard: >-
          ${{ fromJSON(contains(inputs.e2e-options, '--all')
          && '["1/3", "2/3", "3/3"]' || '["1/1"]') }}
        include:
          - { name: test, command: cargo test --workspace --locked }
          - { name: check, command: scripts/check --without-tests }
          - { name: simulations, command: scripts/simulations }
          - { name: ignored, command: cargo test --workspace --locked --tests -- --ignored }
          - name: containers
            command: scripts/e2e ${{ inputs.e2e-options }} -m "not kubernetes"
          - name: kubernetes
            command: scripts/e2e ${{ inputs.e2e-options }} -m kubernetes
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    env:
      # Any other skip is a failure. The recorded histories are not in this repository.
      MAY_SKIP: cert-manager histories
      PYTEST_ADDOPTS: --shard=${{ matrix.shard }} --durations=20
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with: { persist-credentials: false }
      - uses: ./.github/actions/setup
      - uses: Swatinem/rust-cache@6323deb102c322ba6fcbdcafc7e3dddab59af2b6 # v2.9.2
        with: { key: "${{ matrix.name }}" }
      - if: matrix.name == 'kubernetes'
        uses: helm/kind-action@ef37e7f390d99f746eb8b610417061a60e82a6cc # v1.14.0
        with: { cluster_name: kind }
      - if: matrix.name == 'kubernetes'
        run: echo "KUBECONFIG=$HOME/.kube/config" >>"$GITHUB_ENV"
      # Root, because these install packages and partition the networks of containers.
      - run: sudo --preserve-env env "PATH=$PATH" scripts/tools
      - run: sudo --preserve-env env "PATH=$PATH" ${{ matrix.command }}
      - name: Let the cache read the files of root
        run: sudo chown -R "$USER" target ~/.cargo

  faults:
    if: github.event_name == 'push'
    strategy:
      fail-fast: false
      matrix: { machine: [macos-latest, windows-latest] }
    runs-on: ${{ matrix.machine }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with: { persist-credentials: false }
      - run: rustup toolchain install
      - uses: Swatinem/rust-cache@6323deb102c322ba6fcbdcafc7e3dddab59af2b6 # v2.9.2
      - run: cargo run --release --locked -- demo
      - run: cargo run --release --locked -- test overlay --output reports/overlay
      - run: cargo run --release --locked -- test raft --output reports/raft
      - if: failure()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: report-${{ matrix.machine }}
          path: reports
          include-hidden-files: true
