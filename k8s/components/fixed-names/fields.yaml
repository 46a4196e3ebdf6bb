# kustomize has no assertions, but it visits these fields whenever it renames a resource. A name is
# a string and has no fields, so the build fails and prints the path.
namePrefix:
  - path: metadata/name/Ensemble does not support namePrefix; use a separate namespace instead
nameSuffix:
  - path: metadata/name/Ensemble does not support nameSuffix; use a separate namespace instead
