# Two primes servers.
resources:
  - ../../base/primes
# Set `newName` to the image in your registry.
images:
  - name: ensemble/primes-server
    newName: ensemble/primes-server
    newTag: latest
replicas:
  - name: primes
    count: 2
