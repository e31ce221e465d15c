name: Set up
description: Installs the compilers, Python, Node.js and micromamba, and restores the compiled RocksDB
runs:
  using: composite
  steps:
    # A runner promises only 14 GB, and the builds and tests need about 30. A container has none of
    # these directories, and no sudo.
    - run: |
        sudo=$(command -v sudo || true)
        $sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/local/.ghcup /usr/share/swift /opt/hostedtoolcache/CodeQL
        $sudo apt-get update
        $sudo apt-get install -y clang-22 libclang-22-dev || $sudo apt-get install -y libclang-dev
        rustup toolchain install
      shell: bash
    - uses: actions/setup-go@v7
      with:
        go-version-file: conformance/reference/go.mod
        cache-dependency-path: conformance/reference/go.sum
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
    - run: |
        scripts/toolchain.sh "$RUNNER_TEMP/toolchain"
        echo "$RUNNER_TEMP/toolchain/bin" >>"$GITHUB_PATH"
      shell: bash
    - uses: actions/setup-node@v7
      with:
        node-version: 26
        package-manager-cache: false
    - uses: actions/cache@v6
      with:
        path: ~/.cache/sternpost/libraries
        key: libraries-${{ github.job }}-${{ runner.arch }}-${{ hashFiles('scripts/libraries.sh', 'scripts/toolchain.sh') }}
