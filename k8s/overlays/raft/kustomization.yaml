# The replicated store. It starts with three nodes, and `kubectl scale` changes their number.
resources:
  - ../../base/raft
