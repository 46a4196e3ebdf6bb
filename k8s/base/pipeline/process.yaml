# A patch for every process of the pipeline: the gRPC port, and the address of the pod.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: any
spec:
  template:
    spec:
      terminationGracePeriodSeconds: 15
      containers:
        - name: role
          ports:
            - name: grpc
              containerPort: 50141
          env:
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: PIPELINE_SIDE_ADDRESS
              value: "[::]:50141"
          startupProbe: &probe
            grpc:
              port: 50141
          livenessProbe: *probe
          readinessProbe: *probe
          resources:
            requests:
              cpu: 50m
              memory: 16Mi
            limits:
              memory: 1Gi
