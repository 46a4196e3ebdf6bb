# The jobs of `scripts/bench ensemble`, whose source describes the format.
up: transfer
size: 10
unit: files
jobs:
  - put a directory: mkdir files; seq ${N}000 | split -l 1000 - files/; ensemble transfer put files
  - put it again: ensemble transfer put files
  - list: ensemble transfer list
  - list in the page: page transfer list
  - get a directory: mkdir copy; ensemble transfer get --into copy files
  - put 100 kB for each: head -c ${N}00000 /dev/zero >large; ensemble transfer put large
