# Nodes with names and volumes that outlive their pods: tokenring-0, tokenring-1, …
#
# Add one node at a time, at the end of TOKENRING_MACHINES: see k8s/README.md.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tokenring
spec:
  replicas: 3
  serviceName: tokenring-nodes
  # No node is ready before a majority runs.
  podManagementPolicy: Parallel
  # A majority must remember the round, or fencing tokens could go backwards.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  template:
    spec:
      terminationGracePeriodSeconds: 10
      containers:
        - name: role
          image: ensemble/tokenring-node
          ports:
            - name: grpc
              containerPort: 50091
          env:
            - name: ENSEMBLE_LISTEN
              value: 0.0.0.0:50091
            - name: TOKENRING_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: TOKENRING_MACHINES
              value: >-
                tokenring-0=tokenring-0.tokenring-nodes:50091,
                tokenring-1=tokenring-1.tokenring-nodes:50091,
                tokenring-2=tokenring-2.tokenring-nodes:50091
            - name: TOKENRING_DIRECTORY
              value: /data
          startupProbe: &probe
            grpc:
              port: 50091
          livenessProbe: *probe
          # Ready while in contact with a majority. Restarting a node without one would not help.
          readinessProbe: *probe
          resources:
            requests:
              cpu: 50m
              memory: 16Mi
            limits:
              memory: 128Mi
          volumeMounts:
            - name: data
              mountPath: /data
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 16Mi
