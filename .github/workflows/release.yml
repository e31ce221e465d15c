name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Compare the tag with the version
        run: test "$GITHUB_REF_NAME" = "v$(scripts/version.sh)"
      - uses: ./.github/actions/setup
      - run: make advisories

  conformance:
    needs: version
    uses: ./.github/workflows/conformance.yml

  publish:
    needs: conformance
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - uses: actions/download-artifact@v8
        with:
          pattern: "{amd64,arm64}"
          merge-multiple: true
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
      # After the image, whose label would call the changed sources dirty.
      - name: Pack a chart that names this image
        run: |
          sed -i -e '/^image:/,/^$/ s|registry: .*|registry: ghcr.io|' \
            -e "/^image:/,/^$/ s|repository: .*|repository: ${GITHUB_REPOSITORY,,}|" deploy/chart/values.yaml
          make chart
      - name: Draft the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          is_candidate=false
          [[ $GITHUB_REF_NAME != *-rc.* ]] || is_candidate=true
          awk -v version="$(scripts/version.sh)" '/^## / { inside = $2 == version; next } inside' CHANGELOG.md |
            gh release create "$GITHUB_REF_NAME" --draft --prerelease="$is_candidate" --verify-tag \
              --notes-file - ./*.tar.gz ./*.sha256 ./*.deb ./*.tgz
