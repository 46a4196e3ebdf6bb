# Two primes servers.
resources:
  - ../../base/primes
replicas:
  - name: primes
    count: 2
