name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    strategy:
      matrix:
        # The oldest supported system, because the binary needs the libraries that it was built with.
        include:
          - { runner: ubuntu-22.04, arch: amd64, tests: conformance }
          - { runner: ubuntu-22.04-arm, arch: arm64, tests: shipped }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: Compare the tag with the version
        run: test "$GITHUB_REF_NAME" = "v$(scripts/version.sh)"
      - uses: ./.github/actions/setup
      # One call of make, so that the binary is built once, then tested and packed.
      - run: sudo --preserve-env env "PATH=$PATH" make ${{ matrix.tests }} dist deb
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.arch }}
          path: |
            *.tar.gz
            *.sha256
            *.deb

  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
      - run: make advisories chart
      - name: Push one image for both architectures
        env:
          TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          image=ghcr.io/${GITHUB_REPOSITORY,,}:$(scripts/version.sh image)
          for arch in x86_64 aarch64; do
            make image "ARCHIVE=sternpost-$(scripts/version.sh)-linux-$arch.tar.gz"
            docker tag sternpost:local "$image-$arch"
            docker push "$image-$arch"
          done
          docker buildx imagetools create --tag "$image" "$image-x86_64" "$image-aarch64"
      - name: Draft the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          awk -v version="$(scripts/version.sh)" '/^## / { inside = $2 == version; next } inside' CHANGELOG.md |
            gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file - ./*.tar.gz ./*.sha256 ./*.deb ./*.tgz
