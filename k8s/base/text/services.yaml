# The console finds every pod here.
apiVersion: v1
kind: Service
metadata:
  name: text-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  ports:
    - name: grpc
      port: 5560
      appProtocol: kubernetes.io/h2c
---
# The address for clients.
apiVersion: v1
kind: Service
metadata:
  name: text
spec:
  ports:
    - name: grpc
      port: 5560
      appProtocol: kubernetes.io/h2c
