apiVersion: apps/v1
kind: Deployment
metadata:
  name: broker
spec:
  template:
    spec:
      terminationGracePeriodSeconds: 15
      containers:
        - name: role
          image: localhost/ensemble/broker-worker:dev
          ports:
            - name: grpc
              containerPort: 50134
          env:
            - name: BROKER_ADDRESS
              value: broker:5559
            - name: BROKER_HOST
              value: "[::]"
            - name: BROKER_SIDE_PORT
              value: "50134"
            - name: BROKER_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
          startupProbe: &probe
            grpc:
              port: 50134
          livenessProbe: *probe
          readinessProbe: *probe
          resources:
            requests:
              cpu: 50m
              memory: 16Mi
            limits:
              memory: 1Gi
