# A source, three workers, two masters and a registry.
resources:
  - ../../base/pipeline
replicas:
  - name: pipeline-worker
    count: 3
  - name: pipeline-master
    count: 2
