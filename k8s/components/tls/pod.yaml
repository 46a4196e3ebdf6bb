apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: any
spec:
  template:
    spec:
      volumes:
        - name: tls
          secret:
            secretName: ensemble-tls
      containers:
        - name: role
          env:
            - name: ENSEMBLE_TLS_DIR
              value: /tls
          volumeMounts:
            - name: tls
              mountPath: /tls
              readOnly: true
          # The kubelet's own gRPC probe has no certificate.
          startupProbe:
            grpc: null
            exec:
              command: [/role, health]
          livenessProbe:
            grpc: null
            exec:
              command: [/role, health]
          readinessProbe:
            grpc: null
            exec:
              command: [/role, health, readiness]
