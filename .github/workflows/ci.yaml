# Runs .ci/run for every change, and publishes the archives of scripts/release for every tag.
name: ci

on:
  push: { branches: [main], tags: ["v*"] }
  pull_request:

permissions: { contents: read }

jobs:
  check:
    runs-on: ubuntu-22.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - run: rustup component add clippy rustfmt
      # Root, because it installs packages and partitions the networks of containers.
      - run: sudo env "PATH=$PATH" "HOME=$HOME" .ci/run

  archives:
    if: github.ref_type == 'tag'
    needs: check
    runs-on: ubuntu-22.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
      - run: sudo env "PATH=$PATH" "HOME=$HOME" scripts/tools --platforms
      - run: sudo env "PATH=$PATH" "HOME=$HOME" scripts/release
      - uses: actions/upload-artifact@v4
        with: { name: archives, path: target/archives }

  # The archives are built on Linux, so each kind of machine tests its own before a release.
  try:
    needs: archives
    strategy:
      matrix:
        include:
          - { machine: ubuntu-22.04-arm, unpack: tar xf ensemble-linux-arm64.tar.gz }
          - { machine: macos-latest, unpack: tar xf ensemble-macos-arm64.tar.gz }
          - { machine: windows-latest, unpack: 7z x ensemble-windows-x86_64.zip }
    runs-on: ${{ matrix.machine }}
    timeout-minutes: 15
    defaults: { run: { shell: bash } }
    steps:
      - uses: actions/download-artifact@v4
        with: { name: archives }
      - run: ${{ matrix.unpack }}
      - run: cd ensemble-*/ && ./ensemble test overlay && ./ensemble test raft

  release:
    needs: try
    runs-on: ubuntu-22.04
    timeout-minutes: 15
    permissions: { contents: write }
    steps:
      - uses: actions/download-artifact@v4
        with: { name: archives }
      - run: gh release create "$GITHUB_REF_NAME" --generate-notes ./*
        env: { GH_TOKEN: "${{ github.token }}", GH_REPO: "${{ github.repository }}" }
