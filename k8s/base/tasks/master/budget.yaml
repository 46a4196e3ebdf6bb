# Draining a machine stops one master at a time, so that another one keeps serving.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tasks-master
spec:
  maxUnavailable: 1
  # Masters are not ready while their database is down, which must not block a drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {}
