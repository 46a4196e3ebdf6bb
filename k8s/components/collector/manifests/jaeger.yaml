# One replica, because Jaeger keeps the traces in its memory.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: jaeger
spec:
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels: &labels
      app.kubernetes.io/name: jaeger
      app.kubernetes.io/part-of: ensemble-telemetry
  template:
    metadata:
      labels: *labels
    spec:
      containers:
        - name: server
          image: jaegertracing/jaeger:2.17.0
          # The default of 100,000 traces may not fit into the memory limit.
          args: [--set=extensions.jaeger_storage.backends.some_storage.memory.max_traces=10000]
          ports:
            - name: otlp-grpc
              containerPort: 4317
            - name: http
              containerPort: 16686
          resources:
            requests:
              cpu: 50m
              memory: 128Mi
            limits:
              memory: 1Gi
          volumeMounts:
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: tmp
          emptyDir: {}
---
apiVersion: v1
kind: Service
metadata:
  name: jaeger
spec:
  selector:
    app.kubernetes.io/name: jaeger
    app.kubernetes.io/part-of: ensemble-telemetry
  ports:
    - name: otlp-grpc
      port: 4317
      appProtocol: kubernetes.io/h2c
    - name: http
      port: 16686
      appProtocol: http
---
# Jaeger accepts spans from the collector, and connects to nothing. Its page has no login, so only
# pods with the label `ensemble/jaeger-client` can reach it, such as those of an ingress.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: jaeger
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: jaeger
      app.kubernetes.io/part-of: ensemble-telemetry
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: collector}
      ports:
        - port: otlp-grpc
    - from:
        - namespaceSelector: {}
          podSelector:
            matchLabels: {ensemble/jaeger-client: "true"}
      ports:
        - port: http
