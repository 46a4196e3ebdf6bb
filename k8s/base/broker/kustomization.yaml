# A broker and its workers. Overlays set the number of workers.
resources:
  - server
  - prime
  - gcd
labels:
  - pairs:
      app.kubernetes.io/instance: broker
    includeSelectors: true
