# Two masters and three workers. k8s/README.md explains their secret.
resources:
  - ../../base/tasks
replicas:
  - name: tasks-master
    count: 2
  - name: tasks-worker
    count: 3
