# An OpenTelemetry collector, with Jaeger, Prometheus and Grafana behind it. Every topology includes
# this file, and `--env-file docker/collector.env` turns it on: see docs/telemetry.md.

x-container: &container
  extends: { file: base.yaml, service: container }
  profiles: [collector]

services:
  collector:
    <<: *container
    image: otel/opentelemetry-collector-contrib:0.139.0
    command: [--config=/etc/collector.yaml]
    ports: ["127.0.0.1:${COLLECTOR_PORT:-14317}:4317"]
    volumes: ["./collector.yaml:/etc/collector.yaml:ro,z"]

  jaeger:
    <<: *container
    image: jaegertracing/jaeger:2.11.0
    ports: ["127.0.0.1:${JAEGER_PORT:-16686}:16686"]
    tmpfs: ["/tmp:mode=1777"]

  prometheus:
    <<: *container
    image: prom/prometheus:v3.7.3
    command: [--config.file=/etc/prometheus.yaml, --storage.tsdb.path=/prometheus]
    ports: ["127.0.0.1:${PROMETHEUS_PORT:-9090}:9090"]
    volumes: ["./prometheus.yaml:/etc/prometheus.yaml:ro,z", "prometheus:/prometheus"]

  grafana:
    <<: *container
    image: grafana/grafana:12.2.1
    ports: ["127.0.0.1:${GRAFANA_PORT:-3000}:3000"]
    volumes: ["./grafana:/etc/grafana/provisioning:ro,z"]
    tmpfs: ["/var/lib/grafana:mode=1777", "/tmp:mode=1777"]
    environment:
      # Visitors read without a login, and the default password opens nothing.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_BASIC_ENABLED: "false"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/provisioning/dashboards/ensemble.json
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_PLUGINS_PREINSTALL_DISABLED: "true"

volumes:
  prometheus:
