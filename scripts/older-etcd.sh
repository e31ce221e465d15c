#!/usr/bin/env bash
# Provides etcd 3.4, 3.5 and 3.6 for the tests. Each build takes about a minute on two cores.
set -euo pipefail
cd "$(dirname "$0")/../conformance/reference"
for version in 3.5 3.6; do
  (cd "etcd-$version" && go build -o "../bin/etcd-$version" go.etcd.io/etcd/server/v3)
done

# etcd 3.4 comes from Debian 12's package. Installing the package would start a service.
[ -x bin/etcd-3.4 ] && exit 0
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
# Other distributions have other releases, whose differences are not the listed ones.
file=etcd-server_3.4.23-4+b4_$(dpkg --print-architecture).deb
(cd "$dir" && apt-get download -qq 'etcd-server=3.4.23*') ||
  curl -fsSL -o "$dir/$file" "https://deb.debian.org/debian/pool/main/e/etcd/$file"
dpkg-deb -x "$dir"/etcd-server_*.deb "$dir"
mv "$dir/usr/bin/etcd" bin/etcd-3.4
