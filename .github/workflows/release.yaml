# Publishes a tag such as v1.2.3: the images ghcr.io/OWNER/REPOSITORY/ROLE:1.2.3 for amd64 and
# arm64, and the files of scripts/release and scripts/manifests. Nothing that is published is built
# from a cache.
name: release

on:
  push: { tags: ["v[0-9]*"] }

permissions: { contents: read }

defaults: { run: { shell: bash } }

jobs:
  ci:
    uses: ./.github/workflows/ci.yaml
    with: { e2e-options: --all --pull }

  archives:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with: { persist-credentials: false }
      - name: Compare the tag with the version that the programs print
        run: |
          if ! grep -qFx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml; then
            echo "::error::$GITHUB_REF_NAME: Cargo.toml has another version; change it first"
            exit 1
          fi
      - uses: ./.github/actions/setup
      - run: sudo --preserve-env env "PATH=$PATH" scripts/tools --platforms
      - run: sudo --preserve-env env "PATH=$PATH" scripts/release
      - run: sudo --preserve-env env "PATH=$PATH" scripts/site
      - run: sudo tar -c -z -f target/archives/ensemble-site.tar.gz -C target site
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with: { name: archives, path: target/archives }

  # The archives are built on Linux, so each kind of machine tests its own before a release.
  try:
    needs: archives
    strategy:
      matrix:
        include:
          - { machine: ubuntu-24.04, unpack: tar xf ensemble-linux-x86_64.tar.gz }
          - { machine: ubuntu-24.04-arm, unpack: tar xf ensemble-linux-arm64.tar.gz }
          - { machine: macos-latest, unpack: tar xf ensemble-macos-arm64.tar.gz }
          - { machine: windows-latest, unpack: 7z x ensemble-windows-x86_64.zip }
    runs-on: ${{ matrix.machine }}
    timeout-minutes: 15
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with: { name: archives }
      - run: ${{ matrix.unpack }}
      - run: cd ensemble-*/ && ./ensemble demo
      - run: cd ensemble-*/ && ./ensemble test overlay && ./ensemble test raft

  # Each architecture builds on its own machine, because an emulated compiler is too slow.
  images:
    needs: [ci, try]
    strategy:
      matrix:
        include:
          - { architecture: amd64, machine: ubuntu-24.04 }
          - { architecture: arm64, machine: ubuntu-24.04-arm }
    runs-on: ${{ matrix.machine }}
    timeout-minutes: 60
    permissions: { contents: read, packages: write }
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with: { persist-credentials: false }
      - name: Build the images
        run: |
          ENSEMBLE_VERSION=${GITHUB_REF_NAME#v} ENSEMBLE_REVISION=$GITHUB_SHA \
            ENSEMBLE_CREATED=$(git log -1 --format=%cI) \
            ENSEMBLE_SOURCE=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY scripts/images
      - run: docker compose --file services/raft/compose.yaml up --no-build --detach --wait
        # The tag of the console that scripts/images has built.
        env: { CONSOLE_SYSTEMS: dev }
      - run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
        env: { TOKEN: "${{ github.token }}" }
      - name: Push the images
        run: |
          scripts/images --no-build --push "ghcr.io/${GITHUB_REPOSITORY,,}" \
            --tag "${GITHUB_REF_NAME#v}-${{ matrix.architecture }}"

  publish:
    needs: images
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions: { contents: write, packages: write, id-token: write, attestations: write }
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with: { persist-credentials: false }
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with: { name: archives, path: files }
      - run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
        env: { TOKEN: "${{ github.token }}" }
      - name: Join both architectures under the version
        run: |
          scripts/images --no-build | while read -r built; do
            name=ghcr.io/${GITHUB_REPOSITORY,,}/$(basename "$built" :dev)
            image=$name:${GITHUB_REF_NAME#v}
            docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
            digest=$(docker buildx imagetools inspect "$image" --format '{{json .Manifest}}' \
              | jq --raw-output --exit-status .digest)
            echo "${digest#sha256:}  $name" >>images.sha256
          done
      - name: Write the manifests and the checksums
        run: |
          scripts/manifests "ghcr.io/${GITHUB_REPOSITORY,,}" "${GITHUB_REF_NAME#v}" files
          cd files && sha256sum -- *.* >SHA256SUMS
      # GitHub attests private repositories only in its enterprise plan.
      - uses: actions/attest-build-provenance@a2bbfa25375fe432b6a289bc6b6cd05ecd0c4c32 # v4.1.0
        if: ${{ !github.event.repository.private }}
        with: { subject-checksums: images.sha256 }
      - uses: actions/attest-build-provenance@a2bbfa25375fe432b6a289bc6b6cd05ecd0c4c32 # v4.1.0
        if: ${{ !github.event.repository.private }}
        with: { subject-checksums: files/SHA256SUMS }
      - name: Pull the images without a login, as users do
        if: ${{ !github.event.repository.private }}
        run: |
          docker logout ghcr.io
          tar -x -f files/ensemble-compose.tar.gz && cd ensemble-compose
          if ! find . -name compose.yaml -print0 \
            | xargs -0 -I FILE docker compose --file FILE --profile '*' pull --quiet; then
            echo "::error::an image cannot be pulled; make its package public, and repeat this job"
            exit 1
          fi
      - name: Create the release
        run: |
          gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes \
            --prerelease=${{ contains(github.ref_name, '-') }} files/*
        env: { GH_TOKEN: "${{ github.token }}" }
