name: Scheduled

on:
  schedule:
    - cron: "17 2 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  conformance:
    uses: ./.github/workflows/conformance.yml
    with:
      scale: 4

  make:
    strategy:
      fail-fast: false
      matrix:
        target: [advisories, arm64, fuzz]
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - if: matrix.target == 'arm64'
        run: sudo apt-get install -y g++-aarch64-linux-gnu qemu-user
      - run: sudo --preserve-env env "PATH=$PATH" make ${{ matrix.target }}
