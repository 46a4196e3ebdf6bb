apiVersion: apps/v1
kind: Deployment
metadata:
  name: console
spec:
  template:
    spec:
      volumes:
        - name: tls
          secret:
            secretName: ensemble-tls-console
