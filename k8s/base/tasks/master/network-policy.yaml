# Masters accept workers, and pods of any namespace with the label `ensemble/tasks-client`. They
# connect to their database and their webhook, which may be anywhere and on any port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: tasks-master
spec:
  podSelector:
    matchLabels: {}
  policyTypes: [Ingress]
  ingress:
    - from:
        - namespaceSelector: {}
          podSelector:
            matchExpressions:
              - {key: ensemble/tasks-client, operator: In, values: ["true"]}
      ports:
        - port: grpc
        - port: rest
  # The component `pod` adds DNS and OTLP. They apply only if `policyTypes` has Egress.
  egress: []
