# One replica, because the history that it shows is in its memory.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: console
spec:
  replicas: 1
  strategy:
    type: Recreate
  template:
    metadata:
      labels:
        # The console connects to the nodes of these systems.
        ensemble/overlay-client: "true"
        ensemble/raft-client: "true"
        ensemble/chord-client: "true"
        ensemble/gossip-client: "true"
        ensemble/multicast-client: "true"
        ensemble/tasks-client: "true"
        ensemble/text-client: "true"
        ensemble/primes-client: "true"
        ensemble/pipeline-client: "true"
        ensemble/broker-client: "true"
        ensemble/tokenring-client: "true"
        ensemble/transfer-client: "true"
    spec:
      terminationGracePeriodSeconds: 15
      containers:
        - name: role
          image: localhost/ensemble/console:dev
          ports:
            - name: http
              containerPort: 8080
            - name: otlp
              containerPort: 4317
          env:
            - name: CONSOLE_ADDRESS
              value: "[::]:8080"
            - name: CONSOLE_TRACES
              value: "[::]:4317"
            # Without this secret, the console generates a token at every start and logs it.
            - name: CONSOLE_TOKEN
              valueFrom:
                secretKeyRef:
                  name: console
                  key: token
                  optional: true
            # Commands of the page need the token of the tasks and the key of the transfers.
            - name: TASKS_TOKEN
              valueFrom:
                secretKeyRef:
                  name: tasks
                  key: token
                  optional: true
            # The name of a headless Service stands for all pods of a system. Missing systems are
            # retried in the background.
            - name: CONSOLE_NODES
              value: >-
                overlay=overlay-nodes:50051,
                raft=raft-nodes:50071,
                chord=chord-nodes:50081,
                gossip=gossip-nodes:50101,
                multicast=multicast-nodes:50111,
                tasks=tasks-masters:50061,
                tasks-workers=tasks-workers:50062,
                text=text-nodes:5560,
                primes=primes-nodes:50132,
                pipeline=pipeline-nodes:50141,
                broker=broker:50133,
                broker-prime=broker-prime:50134,
                broker-gcd=broker-gcd:50134,
                tokenring=tokenring-nodes:50091,
                transfer=transfer-nodes:50131
          startupProbe: &probe
            grpc:
              port: 8080
          livenessProbe: *probe
          readinessProbe: *probe
          resources:
            requests:
              cpu: 50m
              memory: 32Mi
            limits:
              memory: 1Gi
