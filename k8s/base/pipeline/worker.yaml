apiVersion: apps/v1
kind: Deployment
metadata:
  name: pipeline-worker
spec:
  selector:
    matchLabels: &worker
      app.kubernetes.io/component: worker
  template:
    metadata:
      labels: *worker
    spec:
      containers:
        - name: role
          image: localhost/ensemble/pipeline-worker:dev
          env:
            - name: PIPELINE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: PIPELINE_REGISTRY
              value: pipeline:50141
            - name: PIPELINE_ADDRESS
              value: $(POD_IP):12351
