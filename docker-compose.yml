# Three members, Prometheus and Grafana (http://localhost:3000, read access without a login).
# The members have no authentication, so all ports are published only on loopback.
#
# `make cluster` reads this file and starts the same members as local processes, without Docker. A
# service's published port becomes its client port on 127.0.0.1, and the next port its peer port.

x-member: &member
  image: sternpost:local
  # m1 builds the image for all members.
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 30s

services:
  m1:
    <<: *member
    # A trial needs no profile-guided optimisation, which doubles the time of the build.
    build: { context: ., args: { PGO: "0" } }
    command:
      - etcd
      - --name=m1
      - --data-dir=/var/lib/etcd
      - --listen-client-urls=http://0.0.0.0:2379
      - --advertise-client-urls=http://m1:2379
      - --listen-peer-urls=http://0.0.0.0:2380
      - --initial-advertise-peer-urls=http://m1:2380
      - --initial-cluster=m1=http://m1:2380,m2=http://m2:2380,m3=http://m3:2380
      - --initial-cluster-token=sternpost
      - --initial-cluster-state=new
    ports:
      - "127.0.0.1:2379:2379"
    volumes:
      - m1:/var/lib/etcd

  m2:
    <<: *member
    command:
      - etcd
      - --name=m2
      - --data-dir=/var/lib/etcd
      - --listen-client-urls=http://0.0.0.0:2379
      - --advertise-client-urls=http://m2:2379
      - --listen-peer-urls=http://0.0.0.0:2380
      - --initial-advertise-peer-urls=http://m2:2380
      - --initial-cluster=m1=http://m1:2380,m2=http://m2:2380,m3=http://m3:2380
      - --initial-cluster-token=sternpost
      - --initial-cluster-state=new
    ports:
      - "127.0.0.1:22379:2379"
    volumes:
      - m2:/var/lib/etcd

  m3:
    <<: *member
    command:
      - etcd
      - --name=m3
      - --data-dir=/var/lib/etcd
      - --listen-client-urls=http://0.0.0.0:2379
      - --advertise-client-urls=http://m3:2379
      - --listen-peer-urls=http://0.0.0.0:2380
      - --initial-advertise-peer-urls=http://m3:2380
      - --initial-cluster=m1=http://m1:2380,m2=http://m2:2380,m3=http://m3:2380
      - --initial-cluster-token=sternpost
      - --initial-cluster-state=new
    ports:
      - "127.0.0.1:32379:2379"
    volumes:
      - m3:/var/lib/etcd

  prometheus:
    image: prom/prometheus:v3.17.0
    restart: unless-stopped
    ports:
      - "127.0.0.1:9090:9090"
    volumes:
      - ./deploy/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./deploy/alerts.yml:/etc/prometheus/alerts.yml:ro
      - prometheus:/prometheus

  grafana:
    image: grafana/grafana:13.3.1
    restart: unless-stopped
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/cluster.json
    ports:
      - "127.0.0.1:3000:3000"
    volumes:
      - ./deploy/grafana/datasource.yml:/etc/grafana/provisioning/datasources/sternpost.yml:ro
      - ./deploy/grafana/dashboards.yml:/etc/grafana/provisioning/dashboards/sternpost.yml:ro
      - ./deploy/grafana/cluster.json:/etc/grafana/dashboards/cluster.json:ro
      - grafana:/var/lib/grafana

volumes:
  m1:
  m2:
  m3:
  prometheus:
  grafana:
