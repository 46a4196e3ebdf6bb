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
            # Each system's Service has this name. A pod whose certificate lacks it does not start.
            - name: ENSEMBLE_TLS_NAMES
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['app.kubernetes.io/instance']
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
