# Keeps the pinned commits of the actions current.
version: 2
updates:
  - package-ecosystem: github-actions
    directories: [/, /.github/actions/*]
    schedule: { interval: weekly }
    groups:
      actions: { patterns: ["*"] }
