# An authority for this namespace alone, because nodes accept every certificate that it signs.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: ensemble-self-signed
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: ensemble-authority
spec:
  isCA: true
  commonName: Ensemble authority
  secretName: ensemble-authority
  # Ten years.
  duration: 87600h
  privateKey:
    algorithm: ECDSA
    # With a new key, renewed pods would reject the others.
    rotationPolicy: Never
  issuerRef:
    name: ensemble-self-signed
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: ensemble
spec:
  ca:
    secretName: ensemble-authority
