# Draining a machine stops one node at a time, so that clients find another one.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tokenring
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {}
