components:
  - ../../../components/pod
resources:
  - ../worker
patches:
  - target: {name: broker}
    patch: |-
      - {op: replace, path: /metadata/name, value: broker-prime}
images:
  - name: localhost/ensemble/broker-worker
    newName: localhost/ensemble/broker-prime
labels:
  - pairs:
      app.kubernetes.io/name: broker-prime
    includeSelectors: true
