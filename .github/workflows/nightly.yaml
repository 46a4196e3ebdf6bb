# Runs all end-to-end tests with the optimized images, and scripts/soak from a new seed.
# `--pull` adds the tests with the public images of the collector, Jaeger, Prometheus and Grafana.
name: nightly

on:
  schedule: [{ cron: "17 2 * * *" }]
  workflow_dispatch:

permissions: { contents: read }

jobs:
  e2e:
    uses: ./.github/workflows/ci.yaml
    with: { e2e-options: --all --pull }

  soak:
    runs-on: ubuntu-24.04
    # Two hours of fault tests, one of simulations, and the build.
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with: { persist-credentials: false }
      - run: rustup toolchain install
      - uses: Swatinem/rust-cache@6323deb102c322ba6fcbdcafc7e3dddab59af2b6 # v2.9.2
      - run: ENSEMBLE_HOME=target/soak scripts/soak
      - if: failure()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with: { name: reports, path: target/soak/test }
