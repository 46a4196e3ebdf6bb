# The nodes chord-0, chord-1, … keep their names when their pods are replaced.
#
# The id of a node is the SHA-1 of its address, so there is no registry. Each node keeps its
# votes and keys on a volume, and a stopping node hands over its keys. You can change `replicas` at
# any time, down to two.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: chord
spec:
  replicas: 3
  serviceName: chord-nodes
  # A new ring starts only when all pods of CHORD_JOIN run.
  podManagementPolicy: Parallel
  template:
    spec:
      # After SIGTERM a node hands over its keys for up to eight seconds, and then finishes open
      # requests.
      terminationGracePeriodSeconds: 25
      containers:
        - name: role
          image: localhost/ensemble/chord-node:dev
          ports:
            - name: grpc
              containerPort: 50081
          env:
            - name: ENSEMBLE_LISTEN
              value: "[::]:50081"
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # The address of this node, which also determines its id.
            - name: CHORD_ADDRESS
              value: $(POD_NAME).chord-nodes.$(POD_NAMESPACE).svc:50081
            # A node joins through one of these. If all of them are joining, one starts a ring.
            - name: CHORD_JOIN
              value: >-
                chord-0.chord-nodes.$(POD_NAMESPACE).svc:50081,
                chord-1.chord-nodes.$(POD_NAMESPACE).svc:50081,
                chord-2.chord-nodes.$(POD_NAMESPACE).svc:50081
            # If those three lose their volumes, they find the other pods here.
            - name: CHORD_DISCOVER
              value: chord-nodes:50081
            - name: CHORD_DIRECTORY
              value: /data
          startupProbe: &probe
            grpc:
              port: 50081
          livenessProbe: *probe
          # Ready once the node is a member of the ring and has its keys. A restart would not help a
          # node that finds no ring.
          readinessProbe: *probe
          # No CPU limit, because other nodes suspect a node that is throttled.
          resources:
            requests:
              cpu: 100m
              memory: 256Mi
            # Five times CHORD_STORE_MIB, plus 768 MiB for buffers.
            limits:
              memory: 2Gi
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
            # Eight times CHORD_STORE_MIB. During a checkpoint, the log reaches about four times.
            storage: 2Gi
