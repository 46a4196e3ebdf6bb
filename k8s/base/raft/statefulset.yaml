# The nodes raft-0, raft-1, … keep their names and volumes when their pods are replaced.
#
# The first three are the initial members. Later nodes ask to join the cluster, so you can simply
# scale up. Before you scale down, remove the members: see k8s/README.md.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: raft
spec:
  # No `replicas`: see size.yaml.
  serviceName: raft-nodes
  # A new cluster starts only when all initial members run, so no pod may wait for another one.
  podManagementPolicy: Parallel
  # A member must never lose its votes and its log.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  template:
    spec:
      # A leader first transfers its leadership, which takes a moment.
      terminationGracePeriodSeconds: 20
      containers:
        - name: role
          image: localhost/ensemble/raft-node:dev
          ports:
            - name: grpc
              containerPort: 50071
          env:
            - name: ENSEMBLE_LISTEN
              value: "[::]:50071"
            # The id of a node is the number at the end of its name.
            - name: RAFT_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: RAFT_MEMBERS
              value: >-
                0=raft-0.raft-nodes.$(POD_NAMESPACE).svc:50071,
                1=raft-1.raft-nodes.$(POD_NAMESPACE).svc:50071,
                2=raft-2.raft-nodes.$(POD_NAMESPACE).svc:50071
            # The address of nodes that are not initial members.
            - name: RAFT_ADDRESS
              value: $(RAFT_ID).raft-nodes.$(POD_NAMESPACE).svc:50071
            - name: RAFT_DIRECTORY
              value: /data
            # The quota, from which the memory limit and the volume's size follow.
            - name: RAFT_STORE_MIB
              value: "256"
            # The log in memory, a quarter of the quota.
            - name: RAFT_LOG_KIB
              value: "65536"
          startupProbe: &probe
            grpc:
              port: 50071
          livenessProbe: *probe
          # Ready while a leader is known. Restarting a node without a majority would not help.
          readinessProbe: *probe
          # No CPU limit, because followers replace a leader that is throttled.
          resources:
            requests:
              cpu: 100m
              memory: 256Mi
            # Five times RAFT_STORE_MIB, plus 768 MiB for buffers.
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
            # Eight times RAFT_STORE_MIB.
            storage: 2Gi
