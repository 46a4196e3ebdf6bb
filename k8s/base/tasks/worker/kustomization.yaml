components:
  - ../../../components/pod
resources:
  - statefulset.yaml
  - service.yaml
  - network-policy.yaml
labels:
  - pairs:
      app.kubernetes.io/name: tasks
      app.kubernetes.io/instance: tasks
      app.kubernetes.io/component: worker
    includeSelectors: true
