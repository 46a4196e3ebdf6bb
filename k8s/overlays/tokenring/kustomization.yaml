# Three nodes of the token ring.
resources:
  - ../../base/tokenring
