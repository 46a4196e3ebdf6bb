# The jobs of `scripts/bench ensemble`, whose source describes the format.
up: text
size: 100
unit: words
jobs:
  - split: ensemble text split $(seq $N)
  - reverse: ensemble text reverse $(seq $N)
  - isprime: ensemble text isprime $(seq $N)
  - reverse in the shell: each $N 'reverse &' | ensemble text shell
  - isprime in the page: page text isprime $(seq $N)
