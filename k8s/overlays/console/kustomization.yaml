# The console, in the namespace of the systems that it shows.
resources:
  - ../../base/console
