# Three nodes with names that outlive their pods: multicast-0, multicast-1, …
#
# `kubectl scale` adds and removes further nodes. The first three are the initial members, and must
# stay.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: multicast
spec:
  replicas: 3
  serviceName: multicast-nodes
  # The group begins when the initial members have seen each other.
  podManagementPolicy: Parallel
  template:
    spec:
      terminationGracePeriodSeconds: 15
      containers:
        - name: role
          image: localhost/ensemble/multicast-node:dev
          ports:
            - name: grpc
              containerPort: 50111
          env:
            - name: ENSEMBLE_LISTEN
              value: "[::]:50111"
            - name: MULTICAST_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: MULTICAST_ADDRESS
              value: $(MULTICAST_ID).multicast-nodes.$(POD_NAMESPACE).svc:50111
            # The initial members, through which the other nodes join.
            - name: MULTICAST_NODES
              value: >-
                multicast-0=multicast-0.multicast-nodes.$(POD_NAMESPACE).svc:50111,
                multicast-1=multicast-1.multicast-nodes.$(POD_NAMESPACE).svc:50111,
                multicast-2=multicast-2.multicast-nodes.$(POD_NAMESPACE).svc:50111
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
              memory: 1Gi
