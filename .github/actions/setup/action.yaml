name: setup
description: Prepares an Ubuntu runner for scripts/tools.

runs:
  using: composite
  steps:
    - uses: actions/setup-python@a309ff8b426b58ec0e2a45f0f869d46889d02405 # v6.2.0
      with: { python-version: "3.11" }
    - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
      with: { init-shell: none, post-cleanup: none }
    - name: Register libpython3.11, which Ubuntu does not package
      shell: bash
      run: echo "$pythonLocation/lib" | sudo tee /etc/ld.so.conf.d/python.conf && sudo ldconfig
    - name: Free disk space for the build
      shell: bash
      run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
    - shell: bash
      run: rustup toolchain install && rustup component add clippy rustfmt
