# Raft grants rights by the common name. No pod mounts the certificate of administrators.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: ensemble-tls
spec:
  commonName: client
  secretName: ensemble-tls
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: ensemble-tls-raft
spec:
  commonName: raft
  secretName: ensemble-tls-raft
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: ensemble-tls-console
spec:
  commonName: console
  secretName: ensemble-tls-console
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: ensemble-tls-admin
spec:
  commonName: admin
  secretName: ensemble-tls-admin
