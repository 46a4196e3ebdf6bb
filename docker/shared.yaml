# What every topology includes: the shared volumes, and an OpenTelemetry collector with Jaeger,
# Prometheus and Grafana behind it. `--env-file docker/collector.env` turns these four on: see
# docs/telemetry.md.
#
# Their configuration is copied into the images. They run as other users, and so could not read
# mounted files from a checkout that was made with a strict umask.

x-container: &container
  extends: { file: base.yaml, service: container }
  profiles: [collector]

services:
  collector:
    <<: *container
    build:
      context: .
      dockerfile_inline: |
        FROM otel/opentelemetry-collector-contrib:0.139.0
        COPY --chmod=555 collector.yaml /etc/collector.yaml
    command: [--config=/etc/collector.yaml]
    ports:
      - "127.0.0.1:${COLLECTOR_PORT:-14317}:4317"
      - "127.0.0.1:${COLLECTOR_HTTP_PORT:-14318}:4318"
    # It prints the logs of all roles, which `docker compose up` would then show twice.
    attach: false

  jaeger:
    <<: *container
    # Older versions find nothing for `error=true`. Versions after 2.20 drop the search API that
    # this Grafana uses.
    image: jaegertracing/jaeger:2.17.0
    # The default of 100,000 traces may not fit into the memory limit.
    command: [--set=extensions.jaeger_storage.backends.some_storage.memory.max_traces=10000]
    ports: ["127.0.0.1:${JAEGER_PORT:-16686}:16686"]
    tmpfs: ["/tmp:mode=1777"]

  prometheus:
    <<: *container
    build:
      context: .
      dockerfile_inline: |
        FROM prom/prometheus:v3.7.3
        COPY --chmod=555 prometheus.yaml /etc/prometheus.yaml
        COPY --chmod=555 alerts.yaml /etc/alerts.yaml
    command: [--config.file=/etc/prometheus.yaml, --storage.tsdb.path=/prometheus]
    ports: ["127.0.0.1:${PROMETHEUS_PORT:-9090}:9090"]
    volumes: ["prometheus:/prometheus"]

  grafana:
    <<: *container
    build:
      context: .
      dockerfile_inline: |
        FROM grafana/grafana:12.2.1
        COPY --chmod=555 grafana /etc/grafana/provisioning
    ports: ["127.0.0.1:${GRAFANA_PORT:-3000}:3000"]
    tmpfs: ["/var/lib/grafana:mode=1777", "/tmp:mode=1777"]
    environment:
      # Visitors read without a login, and the default password opens nothing.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_BASIC_ENABLED: "false"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      # Lets visitors open Explore, which shows the traces. They still cannot save anything.
      GF_USERS_VIEWERS_CAN_EDIT: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/provisioning/dashboards/ensemble.json
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_PLUGINS_PREINSTALL_DISABLED: "true"

volumes:
  prometheus:
  # The API token that the tasks master generates. The console reads it too.
  secrets:
