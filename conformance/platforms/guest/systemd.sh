# shellcheck shell=bash
# The Debian package and the archive under systemd.

package_takes_over_debians_etcd() {
    dpkg -i /share/debian/*.deb
    # Debian's unit lets etcd write below /usr.
    install -d -o etcd /usr/local/etcd
    echo ETCD_DATA_DIR=/usr/local/etcd/data >>/etc/default/etcd
    # It also runs the commands of a drop-in as root.
    mkdir /etc/systemd/system/etcd.service.d
    printf '%s\n' '[Service]' 'ExecStartPre=/usr/bin/touch /run/needs-root' >/etc/systemd/system/etcd.service.d/prepare.conf
    systemctl daemon-reload
    systemctl restart etcd
    etcdctl put color green
    dpkg -i /share/packed/*.deb
    data_is_served
}

killed_server_restarts() {
    systemctl kill --signal KILL etcd
    eventually prints 1 unit NRestarts
    data_is_served
}

data_is_served() {
    await_ready
    prints green etcdctl get color --print-value-only
}

purge_keeps_the_data() {
    dpkg --purge etcd-server
    prints inactive unit ActiveState
    test -d /usr/local/etcd/data/member
    test -d /var/lib/etcd/default/member
}

package_installs_without_etcd() {
    rm -r /var/lib/etcd
    userdel etcd
    dpkg -i /share/packed/*.deb
    await_ready
    systemctl is-enabled etcd
    prints 'etcd 700' stat -c '%U %a' /var/lib/etcd/default
    eventually prints '*ready to serve client requests*' journalctl "_PID=$(unit MainPID)"
}

# First under the unit's own filter, then under a stricter one that kills at a forbidden call.
load_passes_the_filters() {
    local stricter=/etc/systemd/system/etcd.service.d/stricter.conf
    load_is_served
    mkdir -p "$(dirname $stricter)"
    printf '%s\n' '[Service]' 'SystemCallFilter=~@privileged @resources' 'SystemCallErrorNumber=' >$stricter
    systemctl daemon-reload
    systemctl restart etcd
    load_is_served
    rm $stricter
    systemctl daemon-reload
    systemctl restart etcd
    await_ready
}

load_is_served() {
    local pid
    await_ready
    pid=$(unit MainPID)
    grep -x 'Seccomp:.2' "/proc/$pid/status"
    # Each URL is one put of the key `load`.
    curl --no-progress-meter --fail --fail-early --parallel --parallel-immediate --parallel-max 300 \
        --data '{"key":"bG9hZA=="}' 'http://127.0.0.1:2379/v3/kv/put?[1-20000]' >/dev/null
    etcdctl snapshot save /var/tmp/load.db
    etcdctl defrag
    prints "$pid" unit MainPID
}

removed_member_stays_stopped() {
    local id peer=http://127.0.0.1:3380 url=http://127.0.0.1:3379
    id=$(etcdctl member list | cut -d, -f1)
    etcdctl member add other --peer-urls $peer | grep ^ETCD_ >/var/tmp/other.env
    systemd-run --unit other -p Type=notify -p EnvironmentFile=/var/tmp/other.env \
        etcd --data-dir /var/tmp/other --listen-peer-urls $peer --listen-client-urls $url --advertise-client-urls $url
    eventually etcdctl --endpoints $url member remove "$id"
    eventually prints inactive unit ActiveState
    fails systemctl start etcd
    eventually prints failed unit ActiveState
    prints 0 unit NRestarts
    systemctl stop other
}

# Each lookup waits for a silent name server, and then finds the name in /etc/hosts.
cluster_forms_with_slow_dns() {
    systemd-run --unit silent socat -u UDP-RECV:53,bind=127.0.0.1 /dev/null
    echo 'options timeout:5 attempts:1' >>/etc/resolv.conf
    sed -i 's/^hosts:.*/hosts: dns files/' /etc/nsswitch.conf
    echo '127.0.0.1 members.test' >>/etc/hosts
    eventually fails timeout 3 getent ahosts members.test
    configure slow --sternpost-join=http://members.test:2380 --sternpost-cluster-size=1
    systemctl start --no-block etcd
    await_ready
    systemctl stop etcd silent
}

configure_one_of_three() {
    configure alone --initial-cluster="$HOSTNAME=http://127.0.0.1:2380,b=http://127.0.0.1:3380,c=http://127.0.0.1:4380"
}

boot_finishes_without_a_quorum() {
    eventually systemctl is-active multi-user.target
    eventually prints '[1-9]*' unit NRestarts
    eventually prints 'waiting for a leader*' unit StatusText
}

archive_installs_by_the_manual() {
    cp /share/packed/*.tar.gz /var/tmp
    # As on hardened hosts.
    umask 077
    awk '/^## / { section = $2 } /^```/ { is_code = !is_code; next } is_code && section == "Archive"' docs/start/install.md |
        sed 's/sudo //g' | env -C /var/tmp bash -ex
    await_ready
    etcdctl put color green
    systemctl restart etcd
    data_is_served
}

# configure DIRECTORY FLAG...: sets up a new member.
configure() {
    printf '%s\n' "ETCD_DATA_DIR=/var/lib/etcd/$1" "DAEMON_ARGS=${*:2}" ETCD_{LISTEN,INITIAL_ADVERTISE}_PEER_URLS=http://127.0.0.1:2380 \
        ETCD_{LISTEN,ADVERTISE}_CLIENT_URLS=http://127.0.0.1:2379 >/etc/default/etcd
}

# etcd has no status text.
await_ready() {
    eventually prints 'ready to serve client requests' unit StatusText
    eventually systemctl is-active etcd
}

unit() { systemctl show etcd --value --property "$1"; }
