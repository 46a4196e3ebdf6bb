# A broker, and two workers of each kind.
resources:
  - ../../base/broker
# Set each `newName` to the image in your registry.
images:
  - name: ensemble/broker
    newName: ensemble/broker
    newTag: latest
  - name: ensemble/broker-prime
    newName: ensemble/broker-prime
    newTag: latest
  - name: ensemble/broker-gcd
    newName: ensemble/broker-gcd
    newTag: latest
replicas:
  - name: broker-prime
    count: 2
  - name: broker-gcd
    count: 2
