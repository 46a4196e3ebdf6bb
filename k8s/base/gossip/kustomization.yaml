# A group that spreads rumors. An overlay says how many members, and from which image.
components:
  - ../../components/pod
  - ../../components/spans
resources:
  - statefulset.yaml
  - services.yaml
  - network-policy.yaml
labels:
  - pairs:
      app.kubernetes.io/name: gossip-node
      app.kubernetes.io/instance: gossip
    includeSelectors: true
