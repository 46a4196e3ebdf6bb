apiVersion: apps/v1
kind: Deployment
metadata:
  name: pipeline-source
spec:
  selector:
    matchLabels: &source
      app.kubernetes.io/component: source
  template:
    metadata:
      labels: *source
    spec:
      containers:
        - name: role
          image: localhost/ensemble/pipeline-source:dev
          env:
            - name: PIPELINE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: PIPELINE_REGISTRY
              value: pipeline:50141
            - name: PIPELINE_ADDRESS
              value: $(POD_IP):12346
            - name: PIPELINE_TLS_ADDRESS
              value: $(POD_IP):12347
