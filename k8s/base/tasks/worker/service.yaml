# For the console, which observes every worker.
apiVersion: v1
kind: Service
metadata:
  name: tasks-workers
spec:
  clusterIP: None
  # The console also shows workers that are not connected.
  publishNotReadyAddresses: true
  ports:
    - name: grpc
      port: 50062
      appProtocol: kubernetes.io/h2c
