#!/usr/bin/env bash
# Builds etcd 3.5 and 3.6 for the tests of mixed clusters. Each takes about a minute on two cores.
set -euo pipefail
cd "$(dirname "$0")/../conformance/reference"
for version in 3.5 3.6; do
  (cd "etcd-$version" && go build -o "../bin/etcd-$version" go.etcd.io/etcd/server/v3)
done
