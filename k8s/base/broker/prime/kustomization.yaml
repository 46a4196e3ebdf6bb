components:
  - ../../../components/pod
resources:
  - ../worker
nameSuffix: -prime
images:
  - name: localhost/ensemble/broker-worker
    newName: localhost/ensemble/broker-prime
labels:
  - pairs:
      app.kubernetes.io/name: broker-prime
    includeSelectors: true
