# Lets cert-manager create and renew the secrets of the component `tls`.
components:
  - ../components/fixed-names
resources:
  - authority.yaml
  - certificates.yaml
patches:
  - path: names.yaml
    target:
      kind: Certificate
      name: ensemble-tls.*
