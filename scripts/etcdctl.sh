#!/usr/bin/env bash
# etcdctl.sh PREFIX: builds the original etcdctl for the image, and installs it with the licences of
# its Go modules. It runs in conformance/reference.
set -euo pipefail
prefix=${1:?usage: etcdctl.sh PREFIX}
readonly PACKAGE=go.etcd.io/etcd/etcdctl/v3
export CGO_ENABLED=0

go build -trimpath -ldflags='-s -w' -o "$prefix/bin/etcdctl" $PACKAGE
{
    echo "go $(go env GOROOT)"
    go list -deps -f '{{with .Module}}{{.Path}} {{.Dir}}{{end}}' $PACKAGE | sort -u
} | while read -r module directory; do
    find "$directory/" -maxdepth 1 -type f \( -iname 'licen*' -o -iname 'notice*' \) \
        -exec install -D -m 0644 -t "$prefix/share/doc/etcdctl/$module" {} +
done
