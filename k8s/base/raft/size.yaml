# Raises a new StatefulSet from one pod to three, and never scales by load, so it needs no metrics.
#
# With `replicas: 3` instead, every `kubectl apply` would undo `kubectl scale`, and stop nodes that
# still count for the majority.
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: raft
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: StatefulSet
    name: raft
  minReplicas: 3
  # Required. Too high to ever stop a member.
  maxReplicas: 1000
  behavior:
    scaleUp:
      selectPolicy: Disabled
    scaleDown:
      selectPolicy: Disabled
