#!/usr/bin/env bash
# image.sh NAME [ARCHIVE]: builds the container image. With an archive of `make dist`, the image gets
# the files of that archive. Otherwise Docker runs `make dist` in a container.
set -euo pipefail
name=${1:?usage: scripts/image.sh NAME [ARCHIVE]} archive=${2:+$(realpath "$2")}
cd "$(dirname "$0")/.."

etcd=$(scripts/version.sh etcd) version=$(scripts/version.sh) commit=$(scripts/version.sh commit)
flags=(--build-arg "STERNPOST_GIT_SHA=$commit" --build-arg "PGO=${PGO:-1}"
    --label "org.opencontainers.image.version=$version" --label "org.opencontainers.image.revision=$commit")
# Only the first tag identifies the build. The second is the default of the chart in the sources.
for tag in "$(scripts/version.sh image)" "$(scripts/version.sh image "$(scripts/version.sh crate)")" "$etcd-0" "v$etcd" local; do
    flags+=(--tag "$name:$tag")
done

if [ -n "$archive" ]; then
    case ${archive##*/} in
    "sternpost-$version-linux-x86_64.tar.gz") flags+=(--platform linux/amd64) ;;
    "sternpost-$version-linux-aarch64.tar.gz") flags+=(--platform linux/arm64) ;;
    *) echo "$archive is not an archive of version $version: check out the commit that it was built from" >&2 && exit 1 ;;
    esac
    context=$(mktemp -d)
    trap 'rm -rf "$context"' EXIT
    cp "$archive" "$context"
    flags+=(--build-context "archive=$context")
fi
docker build "${flags[@]}" .
