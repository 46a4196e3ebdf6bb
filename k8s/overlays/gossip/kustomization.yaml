# Five members of the group.
resources:
  - ../../base/gossip
replicas:
  - name: gossip
    count: 5
