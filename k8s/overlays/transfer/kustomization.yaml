# A server for files.
resources:
  - ../../base/transfer
# Set `newName` to the image in your registry.
images:
  - name: ensemble/transfer-server
    newName: ensemble/transfer-server
    newTag: latest
