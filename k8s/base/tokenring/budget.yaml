# Draining a machine stops one node at a time, so that a majority remains.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tokenring
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {}
