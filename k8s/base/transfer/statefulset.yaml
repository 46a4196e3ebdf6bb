# One server with a volume for its files.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: transfer
spec:
  replicas: 1
  serviceName: transfer-nodes
  template:
    spec:
      terminationGracePeriodSeconds: 15
      containers:
        - name: role
          image: localhost/ensemble/transfer-server:dev
          ports:
            - name: transfer
              containerPort: 12300
              protocol: UDP
            - name: grpc
              containerPort: 50131
          env:
            - name: TRANSFER_ADDRESS
              value: "[::]:12300"
            - name: TRANSFER_SIDE_ADDRESS
              value: "[::]:50131"
            - name: TRANSFER_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: TRANSFER_DIRECTORY
              value: /data
            # Without this secret transfers are not encrypted.
            - name: TRANSFER_KEY
              valueFrom:
                secretKeyRef:
                  name: transfer
                  key: key
                  optional: true
          startupProbe: &probe
            grpc:
              port: 50131
          livenessProbe: *probe
          readinessProbe: *probe
          resources:
            requests:
              cpu: 100m
              memory: 32Mi
            # The limit includes the dirty pages of files that are not on disk yet.
            limits:
              memory: 1Gi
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
            storage: 10Gi
