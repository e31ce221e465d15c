# shellcheck shell=bash
# The image and the Compose files under Docker.

image_has_etcds_layout() {
    eventually docker info
    docker inspect sternpost:local | jq -e '.[0].Config | [.User, .WorkingDir, .Cmd[], (.ExposedPorts | keys[])]
        == ["0", "/var/lib/etcd", "/usr/local/bin/etcd", "2379/tcp", "2380/tcp"]'
    prints 'etcdutl version: 3.*' docker run --rm sternpost:local /usr/local/bin/etcdutl version
}

image_serves_as_any_user() {
    local volume=(-v /var/lib/etcd -e ETCD_DATA_DIR=/var/lib/etcd) directory
    serves_with
    serves_with --cap-drop ALL
    serves_with --cap-drop ALL --read-only "${volume[@]}"
    serves_with --user nonroot "${volume[@]}"
    directory=$(mktemp -d)
    chown 1000 "$directory"
    serves_with --user 1000:1000 -v "$directory:/var/etcd/data" -e ETCD_DATA_DIR=/var/etcd/data
    rm -r "$directory"
}

compose_keeps_its_data() {
    local port
    # There are no images of Prometheus and Grafana.
    docker compose up -d m1 m2 m3
    eventually etcdctl put color red
    docker compose kill m1
    eventually etcdctl --endpoints 127.0.0.1:22379 put color green
    docker compose down
    docker compose up -d m1 m2 m3
    for port in 2379 22379 32379; do
        eventually prints green etcdctl --endpoints 127.0.0.1:$port get color --print-value-only
    done
    docker compose down --volumes
}

compose_scales() {
    export COMPOSE_FILE=deploy/compose-scale.yml
    docker compose up -d
    eventually docker compose exec etcd1 etcdctl put color green
    docker compose --profile five up -d
    eventually has_voters 5 docker compose exec etcd1 etcdctl
    docker compose stop etcd4 etcd5
    eventually has_voters 3 docker compose exec etcd1 etcdctl
    docker compose --profile five down
    docker compose up -d
    eventually prints green docker compose exec etcd1 etcdctl get color --print-value-only
    docker compose --profile five down --volumes --timeout 0
}

# serves_with OPTION...: a container serves, and then stops without being killed.
serves_with() {
    docker run -d --name member "$@" sternpost:local
    eventually docker exec member etcdctl put color green
    docker stop --time 120 member
    prints 0 docker wait member
    docker rm --volumes member
}
