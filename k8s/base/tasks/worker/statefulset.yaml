# Workers run the commands. A worker that stops has half of its grace period to finish its tasks,
# and returns the others to the queue. It keeps results on its volume while no master runs, so a
# pod needs the name and the volume of the one that it replaces.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tasks-worker
spec:
  serviceName: tasks-workers
  podManagementPolicy: Parallel
  template:
    metadata:
      labels:
        ensemble/tasks-client: "true"
    spec:
      terminationGracePeriodSeconds: 65
      containers:
        - name: role
          image: localhost/ensemble/task-worker:dev
          # The root is read-only: commands can write here.
          workingDir: /tmp
          ports:
            - name: grpc
              containerPort: 50062
          env:
            - name: TASKS_ADDRESS
              value: "[::]:50062"
            - name: TASKS_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: TASKS_MASTERS
              value: tasks:50061
            - name: TASKS_TOKEN
              valueFrom:
                secretKeyRef:
                  name: tasks
                  key: token
            - name: TASKS_WORKER_TOKEN
              valueFrom:
                secretKeyRef:
                  name: tasks
                  key: worker-token
                  optional: true
            - name: TASKS_SECRETS_DIRECTORY
              value: /secrets
            # The volume outlives the pod, whose successor releases the old lease at once.
            - name: TASKS_SESSION_FILE
              value: /data/session
            - name: ENSEMBLE_GRACE_MS
              value: "55000"
          volumeMounts:
            - name: tmp
              mountPath: /tmp
            - name: data
              mountPath: /data
            - name: secrets
              mountPath: /secrets
              readOnly: true
          startupProbe: &probe
            grpc:
              port: 50062
          livenessProbe: *probe
          readinessProbe: *probe
          resources:
            requests:
              # Commands may use all idle cores. Raise this to reserve some for them.
              cpu: 50m
              memory: 256Mi
            limits:
              memory: 1Gi
      volumes:
        - name: tmp
          emptyDir: {}
        - name: secrets
          secret:
            secretName: tasks-secrets
            optional: true
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 1Gi
