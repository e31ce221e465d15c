name: Set up
description: Installs the compilers and micromamba, and restores the compiled RocksDB
runs:
  using: composite
  steps:
    - uses: actions/setup-go@v5
      with:
        go-version-file: conformance/reference/go.mod
        cache-dependency-path: conformance/reference/go.sum
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    - run: |
        rustup toolchain install
        sudo apt-get update
        sudo apt-get install -y clang libclang-dev
      shell: bash
    - uses: actions/cache@v4
      with:
        path: ~/.cache/sternpost/libraries
        key: libraries-${{ github.workflow }}-${{ runner.arch }}-${{ hashFiles('scripts/libraries.sh') }}
