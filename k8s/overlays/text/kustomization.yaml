# Two text servers.
resources:
  - ../../base/text
replicas:
  - name: text
    count: 2
