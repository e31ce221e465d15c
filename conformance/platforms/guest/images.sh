# shellcheck shell=bash
# Builds Sternpost's image, and stand-ins for all images that would be pulled. Nodes load them from
# /share/images.

start_docker() {
    mkdir -p /etc/docker /share/images
    echo '{}' >/etc/docker/daemon.json
    systemctl enable --now docker
    # A failed run leaves containers behind.
    docker ps -aq | xargs -r docker rm -f
    docker volume prune -af
    docker image prune -f
    docker builder prune -f --keep-storage 3GB
}

make_stand_ins() {
    local program version bin=/share/kubernetes/bin
    docker image inspect "$(base gcr.io)" "$(base golang)" >/dev/null || import_bases
    # This BuildKit looks for the images of the stages that an archive skips.
    docker tag "$(base golang)" "$(base rust)"
    docker tag "$(base golang)" "$(base mambaorg)"
    version=$(kubeadm version -o short)
    for program in kube-{apiserver,controller-manager,scheduler}; do
        wrap "$program:${version%%[-+]*}" '' "$bin/$program"
    done
    wrap coredns:v1.8.4 '"coredns"' $bin/coredns
    wrap pause:3.10.1 '"tini-static", "--", "busybox", "sleep", "inf"' /usr/bin/{tini-static,busybox}
    # kubeadm chooses etcd's flags by the tag.
    wrap etcd:3.6.5-0 '' /share/etcd
}

make_image() {
    local archive tag tags=("localhost/etcd:$(image_tag)" "localhost/etcd:$(image_tag -rc.1)")
    # The binary may come from another commit than the sources.
    archive=/var/tmp/sternpost-$(scripts/version.sh)-linux-$(uname -m).tar.gz
    cp /share/packed/*.tar.gz "$archive"
    make image ARCHIVE="$archive"
    for tag in "${tags[@]}"; do docker tag sternpost:local "$tag"; done
    docker save -o /share/images/sternpost.tar sternpost "${tags[@]}"
}

# base PREFIX: the Dockerfile's base image whose name begins like that.
base() { grep -om1 "^FROM $1[^ ]*" Dockerfile | cut -d' ' -f2; }

import_bases() {
    local root=/var/tmp/base package
    rm -rf $root
    mkdir -p $root/{etc/ssl/certs,root,var/lib}
    install -d -m 1777 $root/tmp
    for package in libc6 libgcc-s1 libstdc++6 netbase; do dpkg-deb -x /share/debs/"$package"_*.deb $root; done
    printf '%s\n' root:x:0:0::/root:/sbin/nologin nonroot:x:65532:65532::/:/sbin/nologin >$root/etc/passwd
    printf '%s\n' root:x:0: nonroot:x:65532: >$root/etc/group
    echo 'hosts: files dns' >$root/etc/nsswitch.conf
    cp /etc/ssl/certs/ca-certificates.crt $root/etc/ssl/certs
    tar -cC $root . | docker import -c 'ENV PATH=/usr/local/bin:/usr/bin:/bin' - "$(base gcr.io)"

    for package in /share/debs/*.deb; do dpkg-deb -x "$package" $root; done
    ln -s bash $root/bin/sh
    tar -cC $root . -C /share --exclude=go/test go gomod |
        docker import -c 'ENV PATH=/go/bin:/usr/bin:/bin GOMODCACHE=/gomod GOPROXY=off GOTOOLCHAIN=local' - "$(base golang)"
}

# wrap NAME:TAG ENTRYPOINT PROGRAM...: makes an image of programs, once.
wrap() {
    local saved=/share/images/${1%:*}.tar context
    [ ! -e "$saved" ] || return 0
    context=$(mktemp -d)
    cp -L "${@:3}" "$context"
    printf 'FROM %s\nCOPY . /usr/local/bin/\nENTRYPOINT [%s]\n' "$(base gcr.io)" "$2" | docker build -q -t "localhost/$1" -f - "$context"
    docker save -o "$saved" "localhost/$1"
    rm -r "$context"
}
