# Processes find the registry here, and the console finds every process. The registry lists the
# other ports of each process.
apiVersion: v1
kind: Service
metadata:
  name: pipeline
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  ports:
    - name: grpc
      port: 50141
      appProtocol: kubernetes.io/h2c
