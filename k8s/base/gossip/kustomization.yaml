# A group that spreads rumors. Overlays set the number of members.
components:
  - ../../components/pod
resources:
  - statefulset.yaml
  - services.yaml
  - budget.yaml
  - network-policy.yaml
labels:
  - pairs:
      app.kubernetes.io/name: gossip-node
      app.kubernetes.io/instance: gossip
    includeSelectors: true
