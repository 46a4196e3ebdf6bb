# Gives every member a DNS name. Clients connect to any of them, and the console sees all.
apiVersion: v1
kind: Service
metadata:
  name: gossip
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  ports:
    - name: grpc
      port: 50101
      appProtocol: kubernetes.io/h2c
