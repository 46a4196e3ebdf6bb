# Three nodes of the token ring.
resources:
  - ../../base/tokenring
# Set `newName` to the image in your registry.
images:
  - name: ensemble/tokenring-node
    newName: ensemble/tokenring-node
    newTag: latest
