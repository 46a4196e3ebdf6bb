# The primes servers. Overlays set the replicas and the image.
components:
  - ../../components/pod
resources:
  - deployment.yaml
  - service.yaml
  - network-policy.yaml
labels:
  - pairs:
      app.kubernetes.io/name: primes
      app.kubernetes.io/instance: primes
    includeSelectors: true
