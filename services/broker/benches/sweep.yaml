# The jobs of `scripts/bench ensemble`, whose source describes the format.
up: broker
size: 100
unit: numbers
jobs:
  - isprime: ensemble broker isprime $(seq $N)
  - isprime in the page: page broker isprime $(seq $N)
  - gcd: ensemble broker gcd 12 18
  - gcd in the shell: each $N 'gcd & 18' | ensemble broker shell
