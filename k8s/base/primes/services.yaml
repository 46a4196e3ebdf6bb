# The console finds every pod here.
apiVersion: v1
kind: Service
metadata:
  name: primes-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  ports:
    - name: grpc
      port: 50132
      appProtocol: kubernetes.io/h2c
---
# The address for clients.
apiVersion: v1
kind: Service
metadata:
  name: primes
spec:
  ports:
    - name: numbers
      port: 5550
    - name: grpc
      port: 50132
      appProtocol: kubernetes.io/h2c
