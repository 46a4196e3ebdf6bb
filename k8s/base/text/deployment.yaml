# Stateless servers, which can be stopped and scaled at any time.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: text
spec:
  template:
    spec:
      terminationGracePeriodSeconds: 15
      containers:
        - name: role
          image: localhost/ensemble/text-server:dev
          ports:
            - name: grpc
              containerPort: 5560
          env:
            - name: TEXT_ADDRESS
              value: "[::]:5560"
            - name: TEXT_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
          startupProbe: &probe
            grpc:
              port: 5560
          livenessProbe: *probe
          readinessProbe: *probe
          resources:
            requests:
              cpu: 50m
              memory: 16Mi
            limits:
              memory: 1Gi
