components:
  - ../../../components/pod
resources:
  - ../worker
nameSuffix: -gcd
images:
  - name: localhost/ensemble/broker-worker
    newName: localhost/ensemble/broker-gcd
labels:
  - pairs:
      app.kubernetes.io/name: broker-gcd
    includeSelectors: true
