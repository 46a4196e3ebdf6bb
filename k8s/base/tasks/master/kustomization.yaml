components:
  - ../../../components/pod
resources:
  - deployment.yaml
  - services.yaml
  - budget.yaml
  - network-policy.yaml
labels:
  - pairs:
      app.kubernetes.io/name: tasks
      app.kubernetes.io/instance: tasks
      app.kubernetes.io/component: master
    includeSelectors: true
