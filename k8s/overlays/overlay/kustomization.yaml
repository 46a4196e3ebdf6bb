# The processes A to F of the overlay network.
resources:
  - ../../base/overlay
