#!/usr/bin/env bash
# Derives all versions from the one in Cargo.toml and from the commit (RELEASING.md).
#
#   version.sh [crate|commit|full|debian|image|etcd]   prints a version, by default the full one
#   version.sh image VERSION                           prints the image tag of another version
#   version.sh set VERSION                             writes a new version to all files
#
# STERNPOST_GIT_SHA overrides the commit, as it does for the binary.
set -euo pipefail
cd "$(dirname "$0")/.."

crate=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
etcd=$(sed -n 's/^pub const ETCD_VERSION: &str = "\(.*\)";/\1/p' crates/config/src/version.rs)
read -r archived archived_secs <server/build/archived-commit.txt

is_archive() {
    [[ $archived =~ ^[0-9a-f]+$ ]]
}

# Prints nothing if the commit is unknown.
commit() {
    local hash
    if [ -n "${STERNPOST_GIT_SHA:-}" ]; then
        echo "$STERNPOST_GIT_SHA"
    elif is_archive; then
        echo "${archived:0:8}"
    elif [ -e .git ] && hash=$(git rev-parse HEAD); then
        echo "${hash:0:8}$(git diff --quiet HEAD -- || echo -dirty)"
    fi
}

# `make image` also runs on macOS, whose date has other flags, and whose bash can't format times.
timestamp() {
    date -u -d "@$1" +%Y%m%d%H%M%S 2>/dev/null || date -u -r "$1" +%Y%m%d%H%M%S
}

# Between releases, the time of the commit makes the versions ascend.
full() {
    local commit secs=$archived_secs
    commit=$(commit)
    if [[ $crate != *-dev || -z $commit ]]; then
        echo "$crate"
        return
    fi
    is_archive || secs=$(git log -1 --format=%ct "${commit%-dirty}" -- 2>/dev/null) || secs=$(date +%s)
    echo "$crate.$(timestamp "$secs").g${commit/-/.}"
}

# Operators parse a tag as etcd's version. kubeadm compares the rest by its dotted parts, and ranks
# a longer tag higher. So a release has a suffix too, which sorts after "dev" and "rc".
image_tag() {
    case $1 in
    *-*) echo "$etcd-sternpost.${1/-/.}" ;;
    *) echo "$etcd-sternpost.$1.release" ;;
    esac
}

set_version() {
    if ! [[ $1 =~ ^[0-9]+\.[0-9]+\.[0-9]+(-dev|-rc\.[0-9]+)?$ ]]; then
        echo "\"$1\" is not a version: write it like 0.2.0, 0.2.0-rc.1 or 0.3.0-dev" >&2
        exit 2
    fi
    sed -i "s/^version = .*/version = \"$1\"/" Cargo.toml
    sed -i "s/^version: .*/version: $1/; s/^appVersion: .*/appVersion: $(image_tag "$1")/" deploy/chart/Chart.yaml
    sed -i "/^name = \"sternpost-/{n;s/^version = .*/version = \"$1\"/}" Cargo.lock
}

case ${1:-full} in
crate) echo "$crate" ;;
etcd) echo "$etcd" ;;
commit) commit ;;
full) full ;;
# For dpkg, a tilde sorts before the release.
debian) full | tr - '~' ;;
image) image_tag "${2:-$(full)}" ;;
set) set_version "${2:-}" ;;
*) echo "usage: scripts/version.sh [crate|commit|full|debian|image|etcd|set VERSION]" >&2 && exit 2 ;;
esac
