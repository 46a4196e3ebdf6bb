# The file transfer.
components:
  - ../../components/pod
resources:
  - statefulset.yaml
  - services.yaml
  - network-policy.yaml
labels:
  - pairs:
      app.kubernetes.io/name: transfer
      app.kubernetes.io/instance: transfer
    includeSelectors: true
