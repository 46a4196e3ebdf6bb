# Health, metrics and the state of the transfers, for the console.
apiVersion: v1
kind: Service
metadata:
  name: transfer-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  ports:
    - name: grpc
      port: 50131
      appProtocol: kubernetes.io/h2c
---
# Clients send files here, by UDP. The component `transfer-public` makes it a LoadBalancer.
apiVersion: v1
kind: Service
metadata:
  name: transfer
spec:
  ports:
    - name: transfer
      port: 12300
      protocol: UDP
