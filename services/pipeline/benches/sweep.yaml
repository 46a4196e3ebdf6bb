# The jobs of `scripts/bench ensemble`, whose source describes the format.
up: pipeline
size: 10
unit: numbers
jobs:
  - receive in the shell: each $N receive | ensemble pipeline shell
  - assign in the shell: each $N 'assign &' | ensemble pipeline shell
  - results: ensemble pipeline results
