# Members with names that outlive their pods: gossip-0, gossip-1, … You can scale or stop them at
# any time, because a new member learns the state from the others.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: gossip
spec:
  replicas: 3
  serviceName: gossip-nodes
  template:
    spec:
      terminationGracePeriodSeconds: 15
      containers:
        - name: role
          image: localhost/ensemble/gossip-node:dev
          ports:
            - name: grpc
              containerPort: 50101
          env:
            - name: ENSEMBLE_LISTEN
              value: "[::]:50101"
            # A member's id is the number that its name ends with.
            - name: GOSSIP_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: GOSSIP_ADDRESS
              value: $(GOSSIP_ID).gossip-nodes.$(POD_NAMESPACE).svc:50101
            # The seed nodes, from which a member learns about all others.
            - name: GOSSIP_PEERS
              value: >-
                0=gossip-0.gossip-nodes.$(POD_NAMESPACE).svc:50101,
                1=gossip-1.gossip-nodes.$(POD_NAMESPACE).svc:50101
          startupProbe: &probe
            grpc:
              port: 50101
          livenessProbe: *probe
          readinessProbe: *probe
          resources:
            requests:
              cpu: 50m
              memory: 16Mi
            limits:
              memory: 1Gi
