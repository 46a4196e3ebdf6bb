# The jobs of `scripts/bench ensemble`, whose source describes the format.
up: text
size: 100
unit: words
jobs:
  - appear in the page: for _ in $(seq 100); do page text isprime 2 && break; sleep 0.01; done
  - split: ensemble text split $(seq $N)
  - reverse: ensemble text reverse $(seq $N)
  - isprime: ensemble text isprime $(seq $N)
  - reverse in the shell: each $N 'reverse &' | ensemble text shell
  - isprime in the page: page text isprime $(seq $N)
