# The address of the registry, for the other processes and for clients. The registry lists the other
# ports of each process.
apiVersion: v1
kind: Service
metadata:
  name: pipeline
spec:
  selector:
    app.kubernetes.io/component: registry
  ports:
    - name: grpc
      port: 50141
      appProtocol: kubernetes.io/h2c
---
# The console finds every process here.
apiVersion: v1
kind: Service
metadata:
  name: pipeline-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  ports:
    - name: grpc
      port: 50141
      appProtocol: kubernetes.io/h2c
