#!/usr/bin/env bash
# Builds the Kubernetes API server and its client program for the suite `kubernetes`. The first
# build takes about eight minutes on two cores.
set -euo pipefail
cd "$(dirname "$0")/../conformance/reference/kubernetes"
go build -o ../bin/users .
# Without this, the server reports version 0.0.0, and Helm refuses to install the chart.
version=$(go list -m -f '{{.Version}}' k8s.io/kubernetes)
go build -ldflags "-X k8s.io/component-base/version.gitVersion=$version" -o ../bin/ tool
