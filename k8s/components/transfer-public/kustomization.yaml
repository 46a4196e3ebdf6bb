# Opens the UDP port of the file transfer to clients outside the cluster, and requires its key.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: {kind: Service, name: transfer}
    patch: |-
      - {op: add, path: /spec/type, value: LoadBalancer}
  - target: {kind: NetworkPolicy, name: transfer}
    patch: |-
      - op: add
        path: /spec/ingress/-
        value:
          ports:
            - {port: transfer, protocol: UDP}
  - patch: |-
      apiVersion: apps/v1
      kind: StatefulSet
      metadata:
        name: transfer
      spec:
        template:
          spec:
            containers:
              - name: role
                env:
                  - name: TRANSFER_KEY
                    valueFrom:
                      secretKeyRef:
                        optional: false
