# A server for files.
resources:
  - ../../base/transfer
