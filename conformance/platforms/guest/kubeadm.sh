# shellcheck shell=bash
# Three control-plane nodes go from etcd to Sternpost, by the steps in docs/start/from-etcd.md.
readonly MANIFEST=/etc/kubernetes/manifests/etcd.yaml PKI=/etc/kubernetes/pki/etcd
export ETCDCTL_ENDPOINTS=https://10.200.0.11:2379,https://10.200.0.12:2379,https://10.200.0.13:2379
export ETCDCTL_CACERT=$PKI/ca.crt ETCDCTL_CERT=$PKI/healthcheck-client.crt ETCDCTL_KEY=$PKI/healthcheck-client.key

etcd_is_ready_to_switch() {
    eventually has_voters 3 etcdctl
    etcdctl endpoint status -w json | jq -e 'all(.Status.version | startswith("3.6."))'
    tar -xzf /share/packed/*.tar.gz -C /usr/local --strip-components=1
    # Code 1 means findings, such as the slow disk of a busy machine.
    sternpost doctor --ready-to-switch >/var/tmp/diagnosis || [ $? = 1 ]
    prints '*is ready to switch*' cat /var/tmp/diagnosis
    ETCDCTL_ENDPOINTS=https://127.0.0.1:2379 etcdctl snapshot save /var/tmp/backup.db
    start_writer
}

member_switches() {
    local server=--server=https://$HOSTNAME:6443 uid
    eventually apply_object "before-$HOSTNAME" "$server"
    uid=$(</var/tmp/uid)
    # The kubelet would take a temporary file in its directory for another pod.
    sed "s|image: .*|image: localhost/etcd:$(image_tag -rc.1)|" $MANIFEST >/etc/kubernetes/edited
    mv /etc/kubernetes/edited $MANIFEST
    await_pod "$(image_tag -rc.1)"
    # Each API server uses only the member on its node.
    eventually apply_object "after-$HOSTNAME" "$server"
    eventually prints "$uid" kubectl "$server" get configmap "before-$HOSTNAME" -o 'jsonpath={.metadata.uid}'
}

no_write_is_lost() {
    local endpoint
    await_writes
    for endpoint in ${ETCDCTL_ENDPOINTS//,/ }; do has_all_writes "$endpoint"; done
    eventually prints '' etcdctl alarm list
}

candidate_upgrades_to_release() {
    kubectl -n kube-system get configmap kubeadm-config -o yaml | sed "s/imageTag: 3\.6\..*/imageTag: $(image_tag)/" | kubectl replace -f -
    kubeadm upgrade node --skip-phases preflight,addon,kubelet-config --certificate-renewal=false
    grep "image: localhost/etcd:$(image_tag)$" $MANIFEST
    await_pod "$(image_tag)"
}

client() { etcdctl "$@"; }

# apply_object NAME FLAG
apply_object() {
    kubectl create configmap "$1" --dry-run=client -o yaml |
        kubectl "$2" apply --server-side --validate=false -f - -o 'jsonpath={.metadata.uid}' >/var/tmp/uid
}

# await_pod TAG
await_pod() {
    eventually prints '*sternpost_build_info*' curl -fsSm 20 http://127.0.0.1:2381/metrics
    eventually prints "localhost/etcd:$1 true" kubectl -n kube-system get pod "etcd-$HOSTNAME" \
        -o 'jsonpath={.spec.containers[0].image} {.status.containerStatuses[0].ready}'
    eventually etcdctl endpoint health --cluster
}
