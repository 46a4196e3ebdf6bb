# Three nodes with names that outlive their pods: multicast-0, multicast-1, …
#
# To add nodes, add them to MULTICAST_NODES. All nodes restart then.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: multicast
spec:
  replicas: 3
  serviceName: multicast-nodes
  # The group begins when all nodes have seen each other.
  podManagementPolicy: Parallel
  template:
    spec:
      terminationGracePeriodSeconds: 10
      containers:
        - name: role
          image: ensemble/multicast-node
          ports:
            - name: grpc
              containerPort: 50111
          env:
            - name: ENSEMBLE_LISTEN
              value: 0.0.0.0:50111
            - name: MULTICAST_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: MULTICAST_NODES
              value: >-
                multicast-0=multicast-0.multicast-nodes:50111,
                multicast-1=multicast-1.multicast-nodes:50111,
                multicast-2=multicast-2.multicast-nodes:50111
          startupProbe: &probe
            grpc:
              port: 50111
          livenessProbe: *probe
          # Ready while it is a member of the group.
          readinessProbe: *probe
          # No CPU limit, because other nodes suspect a node that is throttled.
          resources:
            requests:
              cpu: 50m
              memory: 64Mi
            limits:
              memory: 256Mi
