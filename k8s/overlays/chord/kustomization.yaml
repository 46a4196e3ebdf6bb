# Six nodes of the hash ring.
resources:
  - ../../base/chord
# You can change this at any time, see k8s/README.md.
replicas:
  - name: chord
    count: 6
