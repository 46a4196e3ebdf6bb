# In a component, these labels and patches would also apply to the systems beside it.
components:
  - ../../fixed-names
resources:
  - collector.yaml
  - jaeger.yaml
configMapGenerator:
  - name: collector
    files: [config.yaml]
  # Every pod reads its OTEL_* variables from the ConfigMap with this name.
  - name: ensemble-telemetry
    literals:
      - OTEL_EXPORTER_OTLP_ENDPOINT=http://collector:4317
      # In milliseconds. It must be shorter than `metric_expiration` in config.yaml.
      - OTEL_METRIC_EXPORT_INTERVAL=5000
    options:
      disableNameSuffixHash: true
patches:
  - path: pod.yaml
    target:
      kind: Deployment
labels:
  # Not `ensemble`, which selects the pods that run a role.
  - pairs:
      app.kubernetes.io/part-of: ensemble-telemetry
      app.kubernetes.io/managed-by: kustomize
    includeTemplates: true
