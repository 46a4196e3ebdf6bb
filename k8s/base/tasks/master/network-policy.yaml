# Masters accept workers, and pods of any namespace with the label `ensemble/tasks-client`. They
# connect to the console, to DNS, and to PostgreSQL and a webhook (HTTPS), wherever they are.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: tasks-master
spec:
  podSelector:
    matchLabels: {}
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - namespaceSelector: {}
          podSelector:
            matchExpressions:
              - {key: ensemble/tasks-client, operator: In, values: ["true"]}
      ports:
        - port: grpc
        - port: rest
  egress:
    - to:
        - podSelector:
            matchExpressions:
              - {key: app.kubernetes.io/name, operator: In, values: [console]}
      ports:
        - port: 4317
    - ports:
        - port: 5432
        - port: 443
    - ports:
        - port: 53
          protocol: UDP
        - port: 53
