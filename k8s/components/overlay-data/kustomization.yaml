# Gives the overlay's workers your volume claim `overlay-data`, which has the directories `data`
# and `operations`. They start only with the component `tls`, or with OVERLAY_WITHOUT_TLS=on.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: {kind: Deployment, name: "overlay-[cdf]"}
    patch: |-
      apiVersion: apps/v1
      kind: Deployment
      metadata:
        name: any
      spec:
        template:
          spec:
            volumes:
              - name: files
                persistentVolumeClaim: {claimName: overlay-data, readOnly: true}
            containers:
              - name: role
                env:
                  - {name: OVERLAY_DATA, value: /files/data}
                  - {name: OVERLAY_OPERATIONS, value: /files/operations}
                volumeMounts:
                  - {name: files, mountPath: /files, readOnly: true}
