# The jobs of `scripts/bench ensemble`, whose source describes the format.
up: multicast
size: 20
unit: messages
jobs:
  - chat: seq $N | ensemble multicast chat
  - sends in the shell: each $N 'send &' | ensemble multicast shell
  - send: ensemble multicast send hello
  - send in the page: page multicast send hello
  - watch the history: ensemble multicast watch --latest $N --count $((N / 2))
  - restart: ensemble restart multicast
