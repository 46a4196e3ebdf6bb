# One replica, because requests wait in its memory.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: broker
spec:
  replicas: 1
  strategy:
    type: Recreate
  template:
    spec:
      terminationGracePeriodSeconds: 15
      containers:
        - name: role
          image: localhost/ensemble/broker:dev
          ports:
            - name: client-inputs
              containerPort: 5555
            - name: client-outputs
              containerPort: 5556
            - name: worker-inputs
              containerPort: 5557
            - name: worker-outputs
              containerPort: 5558
            - name: service
              containerPort: 5559
            - name: grpc
              containerPort: 50133
          env:
            - name: BROKER_HOST
              value: "[::]"
          startupProbe: &probe
            grpc:
              port: 50133
          livenessProbe: *probe
          readinessProbe: *probe
          resources:
            requests:
              cpu: 50m
              memory: 32Mi
            limits:
              # A full queue and several slow subscribers, at 128 MiB each.
              memory: 1Gi
