# shellcheck shell=bash
# The chart on a real kubelet, with the commands of docs/start/kubernetes.md. A client writes
# through the service meanwhile.
readonly PODS=app.kubernetes.io/instance=my,app.kubernetes.io/component=etcd
readonly SERVICE=10.96.0.79 PASSWORD=/var/tmp/password WAIT=(--wait --timeout 10m)

installs() {
    kubectl label namespace default pod-security.kubernetes.io/enforce=restricted
    kubectl apply -f - <<END
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: backups}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
END
    helm install my deploy/chart "${WAIT[@]}" -f - <<END
replicaCount: 3
service: {clusterIP: $SERVICE}
backup: {url: /backups/etcd, archiveInterval: 1s}
extraVolumes: [{name: backups, persistentVolumeClaim: {claimName: backups}}]
extraVolumeMounts: [{name: backups, mountPath: /backups}]
END
    secret >$PASSWORD
    helm test my
    start_writer
    check_cluster 3
}

scales_to_five_and_back() {
    local count
    for count in 5 3; do
        upgrade --set replicaCount=$count
        check_cluster $count
    done
}

upgrade_follows_kubectl_scale() {
    kubectl scale statefulset my-etcd --replicas 4
    check_cluster 4
    prints '*conflict with "kubectl"*' fails upgrade
    upgrade --set replicaCount=4
    upgrade --set replicaCount=3 --force-conflicts
    check_cluster 3
}

lost_volume_is_replaced() {
    local before after
    before=$(client member list)
    kubectl delete pvc/data-my-etcd-1 pod/my-etcd-1
    check_cluster 3
    after=$(client member list)
    [ "$before" != "$after" ]
}

leader_changes_without_dns() {
    local leader endpoint followers
    kubectl -n kube-system scale deployment coredns --replicas 0
    eventually prints '' kubectl -n kube-system get pods -l k8s-app=kube-dns -o name
    eventually find_leader
    leader=$(</var/tmp/leader)
    mapfile -t followers < <(endpoints | grep -vxF "$leader")
    [ ${#followers[@]} = 2 ]
    prints '*deleted*' kubectl delete pod --field-selector "status.podIP=${leader%:*}"
    await_writes
    for endpoint in "${followers[@]}"; do
        has_all_writes "$endpoint"
        eventually curl -fsSm 20 "http://${endpoint%:*}:9090/readyz"
    done
    kubectl -n kube-system scale deployment coredns --replicas 2
    check_cluster 3
}

snapshot_leaves_the_pod() {
    systemd-run --collect --unit forward -E KUBECONFIG kubectl port-forward my-etcd-0 12379:2379
    ETCDCTL_ENDPOINTS=127.0.0.1:12379 eventually client snapshot save /var/tmp/backup.db
    systemctl stop forward
    grep -qF "$(head -n 1 "$ACKNOWLEDGED")" /var/tmp/backup.db
}

backup_is_restored() {
    local revision values=/var/tmp/values.yaml
    systemctl stop writer
    revision=$(client del --prefix /written/ -w json | jq .header.revision)
    eventually in_pod snapshot restore /backups/etcd --at-revision "$revision" --data-dir /tmp/archived
    helm get values my -o yaml >$values
    helm uninstall my "${WAIT[@]}" --cascade foreground
    kubectl delete pvc -l $PODS
    helm install my deploy/chart -f $values "${WAIT[@]}" --set restore.url=/backups/etcd,restore.revision=$((revision - 1))
    prints "$(<$PASSWORD)" secret
    start_writer
    check_cluster 3
    # The second value lets the next step see whether a new password alone restarts the pods.
    helm upgrade my deploy/chart -f $values --reset-values "${WAIT[@]}" --set auth.rbac.resetRootPassword=true
    check_cluster 3
}

root_password_changes() {
    local members pods
    members=$(client member list)
    prints '*set auth.rbac.resetRootPassword=true*' fails upgrade --set auth.rbac.rootPassword=changed,auth.rbac.resetRootPassword=false
    prints "$(<$PASSWORD)" secret
    echo changed >$PASSWORD
    upgrade --set auth.rbac.rootPassword=changed
    check_cluster 3
    prints "$members" client member list
    # DNS may still have the addresses of the earlier pods.
    eventually helm test my
    pods=$(endpoints)
    upgrade
    prints "$pods" endpoints
}

commands_work_in_a_pod() {
    # Code 1 means findings, such as the lack of TLS.
    in_pod doctor || [ $? = 1 ]
    prints '*/written/*' in_pod usage
    prints '*Full-*' in_pod backup list
    in_pod backup verify
}

# check_cluster COUNT: that many pods are ready voters, and each has all acknowledged writes.
check_cluster() {
    local endpoint all
    eventually prints "$1 $1 $1" kubectl get statefulset my-etcd -o 'jsonpath={.status.replicas} {.status.updatedReplicas} {.status.readyReplicas}'
    eventually has_voters "$1" client
    await_writes
    mapfile -t all < <(endpoints)
    [ ${#all[@]} = "$1" ]
    for endpoint in "${all[@]}"; do has_all_writes "$endpoint"; done
}

find_leader() {
    ETCDCTL_ENDPOINTS=$(endpoints | paste -sd,) client endpoint status -w json |
        jq -er '.[] | select(.Status.leader == .Status.header.member_id).Endpoint' >/var/tmp/leader
}

client() { ETCDCTL_ENDPOINTS=${ETCDCTL_ENDPOINTS:-$SERVICE:2379} etcdctl --user "root:$(<$PASSWORD)" "$@"; }
endpoints() { kubectl get pods -l $PODS -o 'jsonpath={range .items[*]}{.status.podIP}:2379{"\n"}{end}'; }
in_pod() { kubectl exec my-etcd-0 -- sternpost "$@"; }
secret() { kubectl get secret my-etcd -o 'jsonpath={.data.etcd-root-password}' | base64 -d; }
upgrade() { helm upgrade my deploy/chart --reuse-values "${WAIT[@]}" "$@"; }
