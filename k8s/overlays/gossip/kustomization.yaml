# Five members of the group.
resources:
  - ../../base/gossip
# Set `newName` to the image in your registry.
images:
  - name: ensemble/gossip-node
    newName: ensemble/gossip-node
    newTag: latest
replicas:
  - name: gossip
    count: 5
