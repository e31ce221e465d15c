name: Set up
description: Installs the compilers and micromamba, and restores the compiled RocksDB
runs:
  using: composite
  steps:
    # A runner promises only 14 GB, and the builds and tests need about 30. A container has none of
    # these directories, and no sudo.
    - run: |
        sudo=$(command -v sudo || true)
        $sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/local/.ghcup /usr/share/swift /opt/hostedtoolcache/CodeQL
        $sudo apt-get update
        $sudo apt-get install -y clang libclang-dev
        rustup toolchain install
      shell: bash
    - uses: actions/setup-go@v5
      with:
        go-version-file: conformance/reference/go.mod
        cache-dependency-path: conformance/reference/go.sum
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    - uses: actions/cache@v4
      with:
        path: ~/.cache/sternpost/libraries
        key: libraries-${{ github.job }}-${{ runner.arch }}-${{ hashFiles('scripts/libraries.sh') }}
