#!/usr/bin/env bash
# prepare.sh fetch: downloads what the hosts need into $BED. Only this script uses the network.
# prepare.sh pack BINARY: puts the sources, the package and the archive into $BED/share.
set -euo pipefail
cd "$(dirname "$0")/../.."
readonly SHARE=${BED:?}/share
readonly HOST_PACKAGES=(systemd systemd-sysv dbus adduser ca-certificates curl jq make procps iproute2 iptables conntrack ethtool
    socat busybox-static tini docker.io docker-cli docker-buildx docker-compose containerd runc containernetworking-plugins)
# For the stand-ins of the Dockerfile's base images.
readonly IMAGE_PACKAGES=(libc6 libgcc-s1 libstdc++6 netbase bash libtinfo6 tar libacl1 libselinux1 libpcre2-8-0
    coreutils libattr1 libgmp10 findutils gzip)

# once DIRECTORY COMMAND...: runs a command that fills the directory, unless it has succeeded before.
once() {
    [ ! -e "$1.done" ] || return 0
    rm -rf "$1"
    "${@:2}"
    touch "$1.done"
}

# download DIRECTORY PACKAGE...
download() {
    mkdir -p "$1"
    env -C "$1" apt-get download "${@:2}"
}

bootstrap() {
    local tool=$BED/debootstrap IFS=,
    rm -rf "$tool"
    download "$tool" debootstrap
    dpkg-deb -x "$tool"/*.deb "$tool"
    DEBOOTSTRAP_DIR=$tool/usr/share/debootstrap unshare --mount --pid --uts --ipc --fork --mount-proc \
        "$tool/usr/sbin/debootstrap" --variant=minbase --include="${HOST_PACKAGES[*]}" trixie "$BED/tree"
    rm -rf "$tool" "$BED"/tree/var/cache/apt/archives/*.deb
}

fetch() {
    mkdir -p "$SHARE/bin"
    once "$BED/tree" bootstrap
    # Not the latest releases, but compiled ones from conda-forge. kubeadm's steps start from etcd 3.6.
    once "$SHARE/kubernetes" micromamba create -y -q -r "$BED/mamba" -p "$SHARE/kubernetes" -c conda-forge \
        kubernetes-server=1.34 kubernetes-client=1.34 kubernetes-helm=4.2 coredns=1.8.4
    rm -rf "$BED/mamba"
    once "$SHARE/debs" download "$SHARE/debs" "${IMAGE_PACKAGES[@]}"
    once "$SHARE/debian" download "$SHARE/debian" etcd-server
    cd conformance/reference
    once "$SHARE/go" cp -rL "$(go env GOROOT)" "$SHARE/go"
    GOMODCACHE=$SHARE/gomod CGO_ENABLED=0 go list -modcacherw -deps go.etcd.io/etcd/etcdctl/v3 >/dev/null
    go build -o "$SHARE/bin/etcdctl" go.etcd.io/etcd/etcdctl/v3
    go -C etcd-3.6 build -o "$SHARE/etcd" go.etcd.io/etcd/server/v3
}

pack() {
    rm -rf "$SHARE"/{src,packed}
    mkdir "$SHARE"/{src,packed}
    git ls-files -zco --exclude-standard | tar -c --null --ignore-failed-read -T - | tar -xC "$SHARE/src"
    DPKG_DEB_COMPRESSOR_TYPE=none scripts/deb.sh "$1" "$SHARE/packed"
    PORTABLE=0 scripts/dist.sh "$1" "$SHARE/packed"
}

"$@"
