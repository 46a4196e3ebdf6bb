# A patch for every certificate: the names of all Services and pods in the namespace `ensemble`.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: any
spec:
  issuerRef:
    name: ensemble
  privateKey:
    algorithm: ECDSA
  usages: [digital signature, server auth, client auth]
  # For probes and `kubectl port-forward`.
  ipAddresses: [127.0.0.1]
  # One per line, because k8s/README.md also gives them to `ensemble certs`.
  dnsNames:
    - broker
    - broker.ensemble
    - broker.ensemble.svc
    - broker.ensemble.svc.cluster.local
    - broker-gcd
    - broker-prime
    - chord
    - chord.ensemble
    - chord.ensemble.svc
    - chord.ensemble.svc.cluster.local
    - chord-nodes
    - "*.chord-nodes.ensemble.svc"
    - console
    - console.ensemble
    - console.ensemble.svc
    - console.ensemble.svc.cluster.local
    - gossip
    - gossip.ensemble
    - gossip.ensemble.svc
    - gossip.ensemble.svc.cluster.local
    - gossip-nodes
    - "*.gossip-nodes.ensemble.svc"
    - multicast
    - multicast.ensemble
    - multicast.ensemble.svc
    - multicast.ensemble.svc.cluster.local
    - multicast-nodes
    - "*.multicast-nodes.ensemble.svc"
    - overlay
    - overlay.ensemble
    - overlay.ensemble.svc
    - overlay.ensemble.svc.cluster.local
    - overlay-nodes
    - overlay-a
    - overlay-b
    - overlay-c
    - overlay-d
    - overlay-e
    - overlay-f
    - pipeline
    - pipeline.ensemble
    - pipeline.ensemble.svc
    - pipeline.ensemble.svc.cluster.local
    - pipeline-nodes
    - primes
    - primes.ensemble
    - primes.ensemble.svc
    - primes.ensemble.svc.cluster.local
    - primes-nodes
    - raft
    - raft.ensemble
    - raft.ensemble.svc
    - raft.ensemble.svc.cluster.local
    - raft-nodes
    - "*.raft-nodes.ensemble.svc"
    - tasks
    - tasks.ensemble
    - tasks.ensemble.svc
    - tasks.ensemble.svc.cluster.local
    - tasks-masters
    - tasks-workers
    - text
    - text.ensemble
    - text.ensemble.svc
    - text.ensemble.svc.cluster.local
    - text-nodes
    - tokenring
    - tokenring.ensemble
    - tokenring.ensemble.svc
    - tokenring.ensemble.svc.cluster.local
    - tokenring-nodes
    - "*.tokenring-nodes.ensemble.svc"
    - transfer
    - transfer.ensemble
    - transfer.ensemble.svc
    - transfer.ensemble.svc.cluster.local
    - transfer-nodes
