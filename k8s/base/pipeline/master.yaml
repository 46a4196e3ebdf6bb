# One master is active. Another one takes over when it fails.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: pipeline-master
spec:
  selector:
    matchLabels: &master
      app.kubernetes.io/component: master
  template:
    metadata:
      labels: *master
    spec:
      containers:
        - name: role
          image: localhost/ensemble/pipeline-master:dev
          env:
            - name: PIPELINE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: PIPELINE_REGISTRY
              value: pipeline:50141
