# The jobs of `scripts/bench ensemble`, whose source describes the format.
up: primes
size: 100
unit: numbers
jobs:
  - test: ensemble primes $(seq $N)
  - test in the page: page primes $(seq $N)
  - test in the shell: seq $N | ensemble primes shell
