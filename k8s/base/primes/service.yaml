# Clients connect to any server. Headless, so that the name resolves to every pod and the console
# finds all of them.
apiVersion: v1
kind: Service
metadata:
  name: primes
spec:
  clusterIP: None
  ports:
    - name: numbers
      port: 5550
    - name: grpc
      port: 50132
      appProtocol: kubernetes.io/h2c
