# Builds the course, and publishes it if GitHub Pages is enabled with the source "GitHub Actions".
name: site

on:
  push: { branches: [main] }
  workflow_dispatch:

permissions: { contents: read }

# A later run waits, so that it is the one that stays published.
concurrency: { group: site, cancel-in-progress: false }

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with: { persist-credentials: false }
      - uses: ./.github/actions/setup
      - run: scripts/site
      - uses: actions/upload-pages-artifact@fc324d3547104276b827a68afc52ff2a11cc49c9 # v5.0.0
        with: { path: target/site }
      - if: ${{ !github.event.repository.has_pages }}
        run: |
          echo "::notice::The site was built but not published. To publish it, choose the source" \
            "'GitHub Actions' under Settings > Pages, and start a new run of this workflow."

  publish:
    needs: build
    if: github.event.repository.has_pages
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions: { pages: write, id-token: write }
    environment: { name: github-pages, url: "${{ steps.deploy.outputs.page_url }}" }
    steps:
      - id: deploy
        uses: actions/deploy-pages@cd2ce8fcbc39b97be8ca5fce6e763baed58fa128 # v5.0.0
