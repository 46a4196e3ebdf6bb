apiVersion: 1
providers:
  - name: ensemble
    type: file
    options: { path: /etc/grafana/provisioning/dashboards }
