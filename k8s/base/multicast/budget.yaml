# Draining a machine stops one node at a time, so that a majority remains.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: multicast
spec:
  maxUnavailable: 1
  # A node that is not ready is not a member of the group, so it may be stopped.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {}
