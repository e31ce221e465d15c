# shellcheck shell=bash
# Makes a host a control-plane node of Kubernetes.
ADDRESS=$(hostname -i)
readonly ADDRESS BIN=/share/kubernetes/bin
readonly REGISTRATION='nodeRegistration: {criSocket: "unix:///run/containerd/containerd.sock", imagePullPolicy: Never, taints: []}
timeouts: {controlPlaneComponentHealthCheck: 10m, etcdAPICall: 10m, kubernetesAPICall: 10m}'

install_kubelet() {
    local image
    cat >/etc/containerd/config.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:3.10.1"
# Pods get no better OOM score than the machine's other processes.
restrict_oom_score_adj = true
cni.bin_dir = "/usr/lib/cni"
END
    mkdir -p /etc/cni/net.d
    cat >/etc/cni/net.d/10-bridge.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "isDefaultGateway": true, "hairpinMode": true,
  "ipam": {"type": "host-local", "subnet": "10.244.${ADDRESS##*.}.0/24"}}]}
END
    systemctl restart containerd
    for image in /share/images/*.tar; do ctr -n k8s.io images import "$image"; done
    add_service kubelet $BIN/kubelet --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf \
        --kubeconfig=/etc/kubernetes/kubelet.conf --config=/var/lib/kubelet/config.yaml --node-ip="$ADDRESS" \$KUBELET_KUBEADM_ARGS
}

init_on_sternpost() { init_on "$(image_tag)"; }

init_on_etcd() {
    init_on 3.6.5-0
    (cd /etc/kubernetes && tar -cf /share/packed/pki.tar pki/{ca,sa,front-proxy-ca,etcd/ca}.*)
    kubeadm token create --print-join-command >/share/packed/join
}

join_control_plane() {
    local endpoint token hash
    read -r _ _ endpoint _ token _ hash </share/packed/join
    mkdir -p /etc/kubernetes
    tar -xf /share/packed/pki.tar -C /etc/kubernetes
    cat >/etc/kubeadm.yaml <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: JoinConfiguration
controlPlane: {localAPIEndpoint: {advertiseAddress: $ADDRESS}}
discovery: {bootstrapToken: {apiServerEndpoint: "$endpoint", token: "$token", caCertHashes: ["$hash"]}}
$REGISTRATION
END
    kubeadm join --config /etc/kubeadm.yaml
}

start_addons() {
    # Not a pod, because a privileged container gets a writable /proc/sys.
    add_service kube-proxy $BIN/kube-proxy --kubeconfig="$KUBECONFIG" --cluster-cidr=10.244.0.0/16 --conntrack-max-per-core=0 --oom-score-adj=0
    add_service volumes /testbed/volumes.sh
    systemctl start kube-proxy volumes
    kubeadm init phase addon coredns --config /etc/kubeadm.yaml
    # There is no upstream resolver, and this CoreDNS can't exempt a zone from its cache.
    kubectl -n kube-system create configmap coredns --dry-run=client -o yaml --from-literal=Corefile='.:53 {
        errors
        health
        ready
        kubernetes cluster.local in-addr.arpa ip6.arpa {
            pods insecure
            ttl 30
        }
        cache 30
        loadbalance
    }' | kubectl replace -f -
    kubectl -n kube-system rollout restart deployment coredns
    kubectl -n kube-system rollout status deployment coredns --timeout=10m
}

# init_on TAG: creates a cluster whose store is the image localhost/etcd:TAG.
init_on() {
    cat >/etc/kubeadm.yaml <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: $ADDRESS}
$REGISTRATION
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $(kubeadm version -o short)
controlPlaneEndpoint: $ADDRESS:6443
imageRepository: localhost
etcd: {local: {imageRepository: localhost, imageTag: "$1"}}
dns: {imageTag: v1.8.4}
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: cgroupfs
oomScoreAdj: 0
maxOpenFiles: $(ulimit -Hn)
imageGCHighThresholdPercent: 100
evictionHard: {nodefs.available: "0%", imagefs.available: "0%"}
END
    kubeadm init --config /etc/kubeadm.yaml --skip-token-print --skip-phases addon
}

# add_service NAME COMMAND...
add_service() {
    printf '%s\n' '[Service]' 'EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env' "Environment=KUBECONFIG=$KUBECONFIG PATH=$PATH" \
        "ExecStart=${*:2}" Restart=always RestartSec=5 '[Install]' WantedBy=multi-user.target >"/etc/systemd/system/$1.service"
    systemctl enable --quiet "$1"
}
