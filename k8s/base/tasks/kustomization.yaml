# The job runner: masters and workers. Overlays set the replicas.
resources:
  - master
  - worker
