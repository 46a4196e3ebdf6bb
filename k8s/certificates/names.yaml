# A patch for every certificate: the names of all Services, and of nine pods of each system.
# Clients reject a wildcard with only one label after it, such as *.raft-nodes.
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
    - broker-gcd
    - broker-prime
    - chord
    - chord.ensemble
    - chord-nodes
    - chord-0.chord-nodes
    - chord-1.chord-nodes
    - chord-2.chord-nodes
    - chord-3.chord-nodes
    - chord-4.chord-nodes
    - chord-5.chord-nodes
    - chord-6.chord-nodes
    - chord-7.chord-nodes
    - chord-8.chord-nodes
    - console
    - console.ensemble
    - gossip
    - gossip.ensemble
    - gossip-0.gossip
    - gossip-1.gossip
    - gossip-2.gossip
    - gossip-3.gossip
    - gossip-4.gossip
    - gossip-5.gossip
    - gossip-6.gossip
    - gossip-7.gossip
    - gossip-8.gossip
    - multicast
    - multicast.ensemble
    - multicast-nodes
    - multicast-0.multicast-nodes
    - multicast-1.multicast-nodes
    - multicast-2.multicast-nodes
    - multicast-3.multicast-nodes
    - multicast-4.multicast-nodes
    - multicast-5.multicast-nodes
    - multicast-6.multicast-nodes
    - multicast-7.multicast-nodes
    - multicast-8.multicast-nodes
    - overlay
    - overlay.ensemble
    - overlay-nodes
    - a.overlay-nodes
    - b.overlay-nodes
    - c.overlay-nodes
    - d.overlay-nodes
    - e.overlay-nodes
    - f.overlay-nodes
    - pipeline
    - pipeline.ensemble
    - pipeline-nodes
    - pipeline-registry-0.pipeline
    - primes
    - primes.ensemble
    - raft
    - raft.ensemble
    - raft-nodes
    - raft-0.raft-nodes
    - raft-1.raft-nodes
    - raft-2.raft-nodes
    - raft-3.raft-nodes
    - raft-4.raft-nodes
    - raft-5.raft-nodes
    - raft-6.raft-nodes
    - raft-7.raft-nodes
    - raft-8.raft-nodes
    - tasks
    - tasks.ensemble
    - tasks-workers
    - text
    - text.ensemble
    - tokenring
    - tokenring.ensemble
    - tokenring-nodes
    - tokenring-0.tokenring-nodes
    - tokenring-1.tokenring-nodes
    - tokenring-2.tokenring-nodes
    - tokenring-3.tokenring-nodes
    - tokenring-4.tokenring-nodes
    - tokenring-5.tokenring-nodes
    - tokenring-6.tokenring-nodes
    - tokenring-7.tokenring-nodes
    - tokenring-8.tokenring-nodes
    - transfer
    - transfer.ensemble
    - transfer-nodes
