# One registry. Its volume keeps the epochs of masters and the last results.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: pipeline-registry
spec:
  replicas: 1
  serviceName: pipeline-nodes
  selector:
    matchLabels: &registry
      app.kubernetes.io/component: registry
  template:
    metadata:
      labels: *registry
    spec:
      containers:
        - name: role
          image: localhost/ensemble/pipeline-registry:dev
          env:
            - name: PIPELINE_ADDRESS
              value: $(POD_IP):12345
            - name: PIPELINE_DIRECTORY
              value: /data
          volumeMounts:
            - name: data
              mountPath: /data
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 64Mi
