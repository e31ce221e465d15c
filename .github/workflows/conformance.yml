# Builds the release once, and tests that binary with one job for each part of `make conformance`.
# The artifacts `amd64` and `arm64` have the archives and packages.
name: Conformance

on:
  workflow_call:
    inputs:
      scale:
        description: Multiplies all time budgets
        type: number
        default: 1

permissions:
  contents: read

jobs:
  build:
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, arch: amd64 }
          - { runner: ubuntu-24.04-arm, arch: arm64 }
    runs-on: ${{ matrix.runner }}
    # A binary needs the glibc that it was built with, and the runner's is too new for RHEL 9.
    container: { image: "rust:1.100-bookworm", options: --init }
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      # The checkout belongs to the runner's user, and the container runs as root.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: ./.github/actions/setup
      # One call of make, so that the binary is built once, then tried and packed.
      - run: make shipped dist deb
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.arch }}
          if-no-files-found: error
          path: |
            *.tar.gz
            *.sha256
            *.deb

  parts:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - id: list
        run: echo "names=$(python3 -B conformance/release --list)" >>"$GITHUB_OUTPUT"

  # Not in a container, because the tests create mounts, loop devices and cgroups.
  test:
    needs: [build, parts]
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.parts.outputs.names) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v7
        with:
          # The upgrade tests build the previous release.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/setup
      - if: matrix.part == 'ecosystem'
        uses: actions/setup-java@v6
        with:
          distribution: temurin
          java-version: 25
      - if: matrix.part == 'ecosystem'
        name: Let the runner's Maven fetch a newer one
        env:
          VERSION: 3.10.3
        run: |
          mvn --batch-mode --quiet dependency:copy "-Dartifact=org.apache.maven:apache-maven:$VERSION:tar.gz:bin" "-DoutputDirectory=$RUNNER_TEMP"
          tar --extract --file "$RUNNER_TEMP/apache-maven-$VERSION-bin.tar.gz" --directory "$RUNNER_TEMP"
          echo "$RUNNER_TEMP/apache-maven-$VERSION/bin" >>"$GITHUB_PATH"
      - uses: actions/download-artifact@v8
        with:
          name: amd64
      # Some tests run the binary and Patroni as other users, who can't enter the runner's home.
      - run: |
          chmod o+x "$HOME"
          sha256sum --check ./*.sha256
          sudo mkdir /opt/sternpost
          sudo tar --extract --file ./*.tar.gz --directory /opt/sternpost --strip-components=1
      - run: >-
          sudo --preserve-env env "PATH=$PATH"
          make conformance BINARY=/opt/sternpost/bin/sternpost PARTS=${{ matrix.part }} SCALE=${{ inputs.scale }}
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: log-${{ matrix.part }}
          path: |
            ~/.cache/sternpost/target/conformance/*/*.log
            ~/.cache/sternpost/planted/logs
          include-hidden-files: true
