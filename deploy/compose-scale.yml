# Members with one command line:
#
#   docker compose -f deploy/compose-scale.yml up -d --scale etcd=5
#
# Other services in this project reach them at etcd:2379.
services:
  etcd:
    image: sternpost:local
    build: { context: .., args: { PGO: "0" } }
    restart: unless-stopped
    stop_grace_period: 45s
    deploy:
      replicas: 3
    command:
      - sternpost
      - --data-dir=/var/lib/etcd
      - --listen-client-urls=http://0.0.0.0:2379
      - --listen-peer-urls=http://0.0.0.0:2380
      - --listen-metrics-urls=http://0.0.0.0:9090
      - --sternpost-join=http://etcd:2380
      - --sternpost-cluster-size=3
      - --sternpost-replace-lost-members
    # An anonymous volume for each container. `docker compose down` detaches them for good.
    volumes:
      - /var/lib/etcd
