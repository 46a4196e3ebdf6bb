# Gives every member a DNS name, even before it is ready.
apiVersion: v1
kind: Service
metadata:
  name: gossip-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  ports:
    - name: grpc
      port: 50101
      appProtocol: kubernetes.io/h2c
---
# The address for clients.
apiVersion: v1
kind: Service
metadata:
  name: gossip
spec:
  ports:
    - name: grpc
      port: 50101
      appProtocol: kubernetes.io/h2c
