apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: raft
spec:
  template:
    spec:
      volumes:
        - name: tls
          secret:
            secretName: ensemble-tls-raft
