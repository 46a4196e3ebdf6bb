# The common labels, affinity, probes, telemetry and security settings of all systems. The container
# of a base must have the name `role`.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
components:
  - ../fixed-names
labels:
  - pairs:
      app.kubernetes.io/part-of: ensemble
      app.kubernetes.io/managed-by: kustomize
    includeTemplates: true
patches:
  - path: pod.yaml
    target:
      kind: StatefulSet|Deployment
  - path: network-policy.yaml
    target:
      kind: NetworkPolicy
  # The systems that need a quorum of peers, which they find by their pods' DNS names.
  - path: dns-delay.yaml
    target:
      kind: StatefulSet
      name: chord|multicast|raft|tokenring
