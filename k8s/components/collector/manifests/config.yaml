# The configuration of the OpenTelemetry collector, which sends traces to Jaeger, serves metrics to
# Prometheus, and prints logs. kustomize cannot read files outside a component, so
# docker/collector.yaml and k8s/components/collector/manifests/config.yaml are copies of each other.
receivers:
  otlp:
    protocols:
      grpc:
        endpoint: 0.0.0.0:4317
      http:
        endpoint: 0.0.0.0:4318

processors:
  memory_limiter:
    check_interval: 1s
    limit_mib: 200
    spike_limit_mib: 50
  batch:
    timeout: 1s

exporters:
  otlp/jaeger:
    endpoint: jaeger:4317
    tls:
      insecure: true
  # The label `job` is `service.namespace`/`service.name`, and `instance` is `service.instance.id`,
  # so each node has its own series. The other resource attributes are labels of `target_info`.
  prometheus:
    endpoint: 0.0.0.0:8889
    # Three export intervals. By default, a series that has ended keeps its last value for five
    # minutes, which is long enough to raise a false alert.
    metric_expiration: 15s
  # Jaeger stores no logs. This prints one line for each record.
  debug:
    verbosity: normal
    # The internal logger would drop these lines, because its level is `warn`.
    use_internal_logger: false

service:
  telemetry:
    logs:
      level: warn
  pipelines:
    traces:
      receivers: [otlp]
      processors: [memory_limiter, batch]
      exporters: [otlp/jaeger]
    metrics:
      receivers: [otlp]
      processors: [memory_limiter, batch]
      exporters: [prometheus]
    logs:
      receivers: [otlp]
      processors: [memory_limiter, batch]
      exporters: [debug]
