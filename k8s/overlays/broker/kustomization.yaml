# A broker, and two workers of each kind.
resources:
  - ../../base/broker
replicas:
  - name: broker-prime
    count: 2
  - name: broker-gcd
    count: 2
