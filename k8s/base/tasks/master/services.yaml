# The console finds every pod here.
apiVersion: v1
kind: Service
metadata:
  name: tasks-masters
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  ports:
    - name: grpc
      port: 50061
      appProtocol: kubernetes.io/h2c
---
# The address for clients and workers.
apiVersion: v1
kind: Service
metadata:
  name: tasks
spec:
  ports:
    - name: grpc
      port: 50061
      appProtocol: kubernetes.io/h2c
    - name: rest
      port: 9092
      appProtocol: http
