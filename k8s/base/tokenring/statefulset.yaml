# Nodes with names and volumes that outlive their pods: tokenring-0, tokenring-1, …
#
# Pods after the first three join when they start and leave when they stop: see k8s/README.md.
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
      # A stopping node waits up to 18 s for its removal from the ring.
      terminationGracePeriodSeconds: 35
      containers:
        - name: role
          image: localhost/ensemble/tokenring-node:dev
          ports:
            - name: grpc
              containerPort: 50091
          env:
            - name: ENSEMBLE_LISTEN
              value: "[::]:50091"
            - name: TOKENRING_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # The initial members. Do not change them once the ring has run.
            - name: TOKENRING_MACHINES
              value: >-
                tokenring-0=tokenring-0.tokenring-nodes.$(POD_NAMESPACE).svc:50091,
                tokenring-1=tokenring-1.tokenring-nodes.$(POD_NAMESPACE).svc:50091,
                tokenring-2=tokenring-2.tokenring-nodes.$(POD_NAMESPACE).svc:50091
            # The address of nodes that are not initial members.
            - name: TOKENRING_ADDRESS
              value: $(TOKENRING_ID).tokenring-nodes.$(POD_NAMESPACE).svc:50091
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
            storage: 16Mi
