# The jobs of `scripts/bench ensemble`, whose source describes the format.
up: overlay
size: 50
unit: requests or kB
jobs:
  - forward: ensemble overlay forward hello
  - forward a file: head -c ${N}000 /dev/zero | ensemble overlay forward --file -
  - forward in the shell: each $N 'forward &' | ensemble overlay shell
  - forward in the page: page overlay forward hello
  - query: ensemble overlay query sample OZONE
  - query in the page: page overlay query sample OZONE
  - status: ensemble overlay status
  - ps: ensemble ps
  - logs: ensemble logs
  - restart: ensemble restart overlay
