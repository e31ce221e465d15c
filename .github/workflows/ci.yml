name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/setup
      # The fault tests need root for mounts and network namespaces.
      - run: sudo --preserve-env env "PATH=$PATH" .ci/run

  # The README's commands on a current distribution, without root and micromamba.
  ordinary-user:
    runs-on: ubuntu-24.04
    container: { image: "gcc:16-trixie", options: --init }
    timeout-minutes: 90
    steps:
      - run: |
          apt-get update
          apt-get install -y curl git golang-go libclang-dev make procps python3 rustup
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: |
          useradd --create-home user
          chown -R user: .
          runuser -u user -- make smoke test test-rest

  arm64:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: make smoke
