# The console finds every process here.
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
---
# A fixed address for each process. Its neighbors would find a new pod only after their DNS caches
# have expired.
apiVersion: v1
kind: Service
metadata: {name: overlay-a}
spec: {selector: {ensemble/process: A}, ports: [{port: 50051}], publishNotReadyAddresses: true}
---
apiVersion: v1
kind: Service
metadata: {name: overlay-b}
spec: {selector: {ensemble/process: B}, ports: [{port: 50051}], publishNotReadyAddresses: true}
---
apiVersion: v1
kind: Service
metadata: {name: overlay-c}
spec: {selector: {ensemble/process: C}, ports: [{port: 50051}], publishNotReadyAddresses: true}
---
apiVersion: v1
kind: Service
metadata: {name: overlay-d}
spec: {selector: {ensemble/process: D}, ports: [{port: 50051}], publishNotReadyAddresses: true}
---
apiVersion: v1
kind: Service
metadata: {name: overlay-e}
spec: {selector: {ensemble/process: E}, ports: [{port: 50051}], publishNotReadyAddresses: true}
---
apiVersion: v1
kind: Service
metadata: {name: overlay-f}
spec: {selector: {ensemble/process: F}, ports: [{port: 50051}], publishNotReadyAddresses: true}
