# The common base of the workers. `prime` and `gcd` add a name and an image.
resources:
  - deployment.yaml
  - service.yaml
  - network-policy.yaml
