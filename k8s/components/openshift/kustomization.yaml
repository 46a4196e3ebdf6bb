# Leaves the user and the groups of every pod to the platform. OpenShift assigns them from a range
# that belongs to the namespace, and rejects pods that ask for others. See k8s/README.md.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      kind: StatefulSet|Deployment
    patch: |-
      - { op: remove, path: /spec/template/spec/securityContext/runAsUser }
      - { op: remove, path: /spec/template/spec/securityContext/runAsGroup }
      - { op: remove, path: /spec/template/spec/securityContext/fsGroup }
