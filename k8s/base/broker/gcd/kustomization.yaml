components:
  - ../../../components/pod
resources:
  - ../worker
patches:
  - target: {name: broker}
    patch: |-
      - {op: replace, path: /metadata/name, value: broker-gcd}
images:
  - name: localhost/ensemble/broker-worker
    newName: localhost/ensemble/broker-gcd
labels:
  - pairs:
      app.kubernetes.io/name: broker-gcd
    includeSelectors: true
