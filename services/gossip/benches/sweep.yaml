# The jobs of `scripts/bench ensemble`, whose source describes the format.
up: gossip
size: 10
unit: keys
jobs:
  - puts in the shell: each $N 'put k& v' | ensemble gossip shell
  - get: ensemble gossip get k1
  - list: ensemble gossip list
  - list in the page: page gossip list
  - send: ensemble gossip send hello
  - add a member: ensemble scale gossip 7
  - remove a member: ensemble scale gossip 6
  - deletes in the shell: each $N 'delete k&' | ensemble gossip shell
