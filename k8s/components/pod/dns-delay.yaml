# A replaced pod has a new IP address, but cluster DNS may serve the old one for 30 seconds. One
# such pod can still connect to its peers. Two of them cannot reach each other, which costs Raft
# its majority when the third pod stops, and breaks Chord's ring if they are neighbors.
#
# Together with the readiness probe and preStop, this keeps restarts over 30 seconds apart.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: any
spec:
  minReadySeconds: 25
