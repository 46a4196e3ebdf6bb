# The primes servers. Overlays set the replicas.
components:
  - ../../components/pod
resources:
  - deployment.yaml
  - services.yaml
  - network-policy.yaml
labels:
  - pairs:
      app.kubernetes.io/name: primes
      app.kubernetes.io/instance: primes
    includeSelectors: true
