# scripts/check lints the protos, and compares them with baseline.binpb: see CONTRIBUTING.md.
version: v2
lint:
  use: [STANDARD]
  # The wire formats of other projects keep their names.
  ignore: [compat]
breaking:
  # The strictest rules: generated clients must keep compiling.
  use: [FILE]
