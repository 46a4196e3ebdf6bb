# A source, three workers, two masters and a registry.
resources:
  - ../../base/pipeline
# Set each `newName` to the image in your registry.
images:
  - name: ensemble/pipeline-registry
    newName: ensemble/pipeline-registry
    newTag: latest
  - name: ensemble/pipeline-source
    newName: ensemble/pipeline-source
    newTag: latest
  - name: ensemble/pipeline-worker
    newName: ensemble/pipeline-worker
    newTag: latest
  - name: ensemble/pipeline-master
    newName: ensemble/pipeline-master
    newTag: latest
replicas:
  - name: pipeline-worker
    count: 3
  - name: pipeline-master
    count: 2
