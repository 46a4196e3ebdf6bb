# Three nodes of the ordered chat.
resources:
  - ../../base/multicast
# Set `newName` to the image in your registry.
images:
  - name: ensemble/multicast-node
    newName: ensemble/multicast-node
    newTag: latest
