# Stateless servers, which can be stopped and scaled at any time.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: primes
spec:
  template:
    spec:
      terminationGracePeriodSeconds: 15
      containers:
        - name: role
          image: localhost/ensemble/primes-server:dev
          ports:
            - name: numbers
              containerPort: 5550
            - name: grpc
              containerPort: 50132
          env:
            - name: PRIMES_HOST
              value: "[::]"
            - name: PRIMES_PORT
              value: "5550"
            - name: PRIMES_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
          startupProbe: &probe
            grpc:
              port: 50132
          livenessProbe: *probe
          readinessProbe: *probe
          resources:
            requests:
              cpu: 50m
              memory: 16Mi
            limits:
              memory: 1Gi
