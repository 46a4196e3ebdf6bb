# The jobs of `scripts/bench ensemble`, whose source describes the format.
up: tokenring
size: 10
unit: locks
jobs:
  - locks in the shell: each $N 'lock\nunlock' | ensemble tokenring shell
  - lock: ensemble tokenring lock -- true
  - try: ensemble tokenring lock --try -- true
  - restart: ensemble restart tokenring && ensemble tokenring lock -- true
