# Members with one command line. Other services in this project reach them at etcd:2379.
#
#   export COMPOSE_FILE=deploy/compose-scale.yml
#   docker compose up -d                  # three members
#   docker compose --profile five up -d   # five members
#   docker compose stop etcd4 etcd5       # three again
#
# While five members run, pass `--profile five` to `down` and to the next `up`: any three of them
# may be the ones that stay in the cluster.
#
# Each member is a service, because the replicas of one service can't have a named volume each, and
# `down` detaches anonymous volumes for good.

x-member: &member
  image: sternpost:local
  # etcd1 builds the image for all members.
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 45s
  networks:
    default:
      aliases: [etcd]
  command:
    - sternpost
    - --data-dir=/var/lib/etcd
    - --listen-client-urls=http://0.0.0.0:2379
    - --listen-peer-urls=http://0.0.0.0:2380
    - --listen-metrics-urls=http://0.0.0.0:9090
    - --sternpost-join=http://etcd:2380
    - --sternpost-cluster-size=3
    - --sternpost-replace-lost-members

services:
  etcd1:
    <<: *member
    build: { context: .., args: { PGO: "0" } }
    hostname: etcd1
    volumes: ["etcd1:/var/lib/etcd"]
  etcd2:
    <<: *member
    hostname: etcd2
    volumes: ["etcd2:/var/lib/etcd"]
  etcd3:
    <<: *member
    hostname: etcd3
    volumes: ["etcd3:/var/lib/etcd"]
  etcd4:
    <<: *member
    profiles: [five]
    hostname: etcd4
    volumes: ["etcd4:/var/lib/etcd"]
  etcd5:
    <<: *member
    profiles: [five]
    hostname: etcd5
    volumes: ["etcd5:/var/lib/etcd"]

volumes:
  etcd1:
  etcd2:
  etcd3:
  etcd4:
  etcd5:
