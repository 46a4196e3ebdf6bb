# Rejects `namePrefix` and `nameSuffix` in every kustomization that builds on ours. kustomize
# renames Services and pods, but not their addresses in settings such as RAFT_MEMBERS or in
# certificates, so renamed nodes would never find each other.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
configurations:
  - fields.yaml
