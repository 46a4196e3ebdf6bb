# A patch for every process. The graph is the built-in one, with the addresses of the Services.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: any
spec:
  replicas: 1
  # Two pods must never have the same id.
  strategy:
    type: Recreate
  template:
    spec:
      terminationGracePeriodSeconds: 15
      containers:
        - name: role
          ports:
            - name: grpc
              containerPort: 50051
          env:
            - name: ENSEMBLE_LISTEN
              value: "[::]:50051"
            - name: OVERLAY_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['ensemble/process']
            - name: OVERLAY_ADDRESSES
              value: >-
                A=overlay-a:50051,
                B=overlay-b:50051,
                C=overlay-c:50051,
                D=overlay-d:50051,
                E=overlay-e:50051,
                F=overlay-f:50051
          startupProbe: &probe
            grpc:
              port: 50051
          livenessProbe: *probe
          readinessProbe: *probe
          resources:
            requests:
              cpu: 50m
              memory: 32Mi
            limits:
              memory: 1Gi
