# Prometheus of the profile `collector`. If you change a port by a variable of a Compose file,
# change it here too.
global:
  scrape_interval: 5s
  scrape_timeout: 2s
  evaluation_interval: 5s

rule_files: [alerts.yaml]

scrape_configs:
  # The metrics that roles export to the collector.
  - job_name: collector
    # Keeps the collector's labels `job` and `instance`, which name the role and the node.
    honor_labels: true
    static_configs:
      - targets: ["collector:8889"]
        # The jobs below scrape the same metrics, so this label tells the two copies apart.
        labels: { via: collector }

  # The metrics that each process serves. The targets of a system that does not run are down.
  - job_name: console
    static_configs:
      - targets: ["console:8080"]
  - job_name: overlay
    static_configs:
      - targets: ["host-1:50051", "host-1:50052", "host-1:50054"]
      - targets: ["host-2:50053", "host-2:50055", "host-2:50056"]
  - job_name: raft
    static_configs:
      - targets: ["raft-1:50071", "raft-2:50072", "raft-3:50073", "raft-4:50074", "raft-5:50075"]
  - job_name: chord
    static_configs:
      - targets: ["chord-registry:50080", "chord-1:50081", "chord-2:50082", "chord-3:50083"]
      - targets: ["chord-4:50084", "chord-5:50085", "chord-6:50086"]
  - job_name: gossip
    static_configs:
      - targets: ["gossip-1:50101", "gossip-2:50102", "gossip-3:50103", "gossip-4:50104"]
      - targets: ["gossip-5:50105", "gossip-6:50106"]
  - job_name: multicast
    static_configs:
      - targets: ["multicast-1:50111", "multicast-2:50112", "multicast-3:50113"]
      - targets: ["multicast-4:50114", "multicast-5:50115"]
  - job_name: text
    static_configs:
      - targets: ["text:5560"]
  - job_name: primes
    static_configs:
      - targets: ["primes:50132"]
  - job_name: pipeline
    static_configs:
      - targets: ["pipeline-registry:50141", "pipeline-source:50142", "pipeline-worker-1:50143"]
      - targets: ["pipeline-worker-2:50144", "pipeline-worker-3:50145", "pipeline-master-1:50146"]
      - targets: ["pipeline-master-2:50147"]
  - job_name: broker
    static_configs:
      - targets: ["broker:50133", "broker-prime:50134", "broker-prime-2:50136", "broker-gcd:50135"]
      - targets: ["broker-gcd-2:50137"]
  - job_name: tasks
    static_configs:
      - targets: ["tasks-master:50061", "tasks-master-2:50065"]
      - targets: ["tasks-worker-1:50062", "tasks-worker-2:50063", "tasks-worker-3:50064"]
  - job_name: tokenring
    static_configs:
      - targets: ["tokenring-1:50091", "tokenring-2:50092", "tokenring-3:50093"]
      - targets: ["tokenring-4:50094", "tokenring-5:50095"]
  - job_name: transfer
    static_configs:
      - targets: ["transfer:50131"]
