# Gives every process a DNS name, such as a.overlay-nodes, even before it is ready.
apiVersion: v1
kind: Service
metadata:
  name: overlay-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  ports:
    - name: grpc
      port: 50051
      appProtocol: kubernetes.io/h2c
---
# The address for clients: the leader.
apiVersion: v1
kind: Service
metadata:
  name: overlay
spec:
  selector:
    ensemble/process: A
  ports:
    - name: grpc
      port: 50051
      appProtocol: kubernetes.io/h2c
