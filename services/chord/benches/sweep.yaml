# The jobs of `scripts/bench ensemble`, whose source describes the format.
up: chord
size: 100
unit: keys
functions: |
  call() { grpcurl -plaintext -d "$2" $ENSEMBLE_CHORD_1_ADDRESS ensemble.chord.v1.NodeService/$1; }
jobs:
  - puts in the shell: each $N 'put k& v' | ensemble chord shell
  - gets in the shell: each $N 'get k&' | ensemble chord shell
  - get: ensemble chord get k1
  - put: ensemble chord put one 1
  - delete: ensemble chord delete one
  - list: ensemble chord list
  - list ten: ensemble chord list --limit 10
  - list in the page: page chord list
  - get over gRPC: call Find '{"key":"azE="}'
  - ring: ensemble chord ring
  - check: ensemble chord check
  - add a node: ensemble scale chord 7
  - remove a node: ensemble scale chord 6
  - restart: ensemble restart chord && ensemble chord get k1
