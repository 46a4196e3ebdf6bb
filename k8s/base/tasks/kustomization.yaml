# The job runner: masters and workers. Overlays set the replicas and the images.
resources:
  - master
  - worker
