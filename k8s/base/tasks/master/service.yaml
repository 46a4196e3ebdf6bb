# Workers and clients use any master. Headless, so that the name resolves to every pod: workers
# fail over to another master, and the console finds all of them.
apiVersion: v1
kind: Service
metadata:
  name: tasks
spec:
  clusterIP: None
  ports:
    - name: grpc
      port: 50061
      appProtocol: kubernetes.io/h2c
    - name: rest
      port: 9092
      appProtocol: http
