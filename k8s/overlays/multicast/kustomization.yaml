# Three nodes of the ordered chat.
resources:
  - ../../base/multicast
