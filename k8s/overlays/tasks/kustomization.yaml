# Two masters and three workers. k8s/README.md explains their secret.
resources:
  - ../../base/tasks
# Set each `newName` to the image in your registry.
images:
  - name: ensemble/task-master
    newName: ensemble/task-master
    newTag: latest
  - name: ensemble/task-worker
    newName: ensemble/task-worker
    newTag: latest
replicas:
  - name: tasks-master
    count: 2
  - name: tasks-worker
    count: 3
