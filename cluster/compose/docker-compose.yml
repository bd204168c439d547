# Three core nodes and two edge nodes on one machine:
#
#   make image
#   docker-compose --file cluster/compose/docker-compose.yml up --detach
#
# The dashboard is at http://127.0.0.1:4000. docs/operations/install.md says how to ask and change the cluster.

x-node: &node
  image: ${TIEBEAM_IMAGE:-tiebeam:latest}
  command: [node, run, --config, /var/lib/tiebeam/node.toml]
  depends_on:
    certificates: { condition: service_completed_successfully }
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped
  # A node hands over what it leads before it stops.
  stop_grace_period: 30s

services:
  # Writes each node's certificate and configuration into its volume, and does nothing where they are.
  certificates:
    image: ${TIEBEAM_IMAGE:-tiebeam:latest}
    command: >-
      cluster init --name compose --cores 1=core-1,2=core-2,3=core-3 --edges 4=edge-1,5=edge-2
      --dir /nodes --ca /ca --mounted-at /var/lib/tiebeam --owner 65532:65532
    # New volumes belong to root.
    user: "0:0"
    network_mode: none
    read_only: true
    healthcheck: { disable: true }
    volumes:
      - ca:/ca
      - core-1:/nodes/core-1
      - core-2:/nodes/core-2
      - core-3:/nodes/core-3
      - edge-1:/nodes/edge-1
      - edge-2:/nodes/edge-2

  core-1:
    <<: *node
    labels: { tiebeam.role: core }
    ports: ["127.0.0.1:${TIEBEAM_HTTP_PORT:-4000}:4000"]
    volumes: ["core-1:/var/lib/tiebeam"]
  core-2:
    <<: *node
    labels: { tiebeam.role: core }
    volumes: ["core-2:/var/lib/tiebeam"]
  core-3:
    <<: *node
    labels: { tiebeam.role: core }
    volumes: ["core-3:/var/lib/tiebeam"]
  edge-1:
    <<: *node
    labels: { tiebeam.role: edge }
    volumes: ["edge-1:/var/lib/tiebeam"]
  edge-2:
    <<: *node
    labels: { tiebeam.role: edge }
    volumes: ["edge-2:/var/lib/tiebeam"]

  # An administrator's commands: docker-compose run --rm admin kv list
  admin:
    image: ${TIEBEAM_IMAGE:-tiebeam:latest}
    profiles: [admin]
    entrypoint: [/tiebeam, --to, core-1, --identity, /ca/admin.pem]
    command: [cluster, status]
    depends_on:
      core-1: { condition: service_healthy }
    # The authority's volume is readable by root alone.
    user: "0:0"
    read_only: true
    healthcheck: { disable: true }
    volumes: ["ca:/ca:ro"]

  # `make prometheus-image` builds it from Debian's package; docker-compose --profile monitoring up --detach
  prometheus:
    image: ${PROMETHEUS_IMAGE:-tiebeam-prometheus:latest}
    profiles: [monitoring]
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    restart: unless-stopped
    ports: ["127.0.0.1:${PROMETHEUS_PORT:-9090}:9090"]
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../../docs/operations/alerts.yml:/etc/prometheus/alerts.yml:ro
      - prometheus:/var/lib/prometheus

volumes:
  ca:
  core-1:
  core-2:
  core-3:
  edge-1:
  edge-2:
  prometheus:
