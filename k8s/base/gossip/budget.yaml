# Draining a machine stops one member at a time, because the map exists only in their memory.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: gossip
spec:
  maxUnavailable: 1
  # A member that is not ready serves no clients, so it may be stopped.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {}
