# A cluster of three nodes on one host. In this folder:
#
#   docker compose up --detach
#   docker compose exec node-1 quoit status
#
# node/docs/kubernetes.md says how applications connect, and node/docs/internals/containers.md how to add nodes.

name: quoit

x-container: &container
  image: ${QUOIT_IMAGE:-quoit}
  # The first service builds the image. No registry has it.
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  tmpfs: [/tmp]

# With these variables, commands act as the cluster's administrator.
x-administrator: &administrator
  QUOIT_SECRET_FILE: /etc/quoit/secret
  QUOIT_CONTACT: nodes:7101

x-settings: &settings
  <<: *administrator
  QUOIT_TLS_SECRET_FILE: /etc/quoit/secret
  QUOIT_CLUSTER_CONTACTS: nodes:7101
  QUOIT_HTTP_DATA: "true"
  QUOIT_HTTP_REQUIRE_TOKEN: "true"
  QUOIT_HTTP_CERTIFICATE: /etc/quoit/http.pem
  QUOIT_HTTP_KEY: /etc/quoit/http.key
  QUOIT_S3_LISTEN: 0.0.0.0:7271
  # No load balancer of a cloud is in front of these nodes.
  QUOIT_HTTP_STOP_NOTICE_SECONDS: "5"

x-node: &node
  <<: *container
  restart: unless-stopped
  # Load balancers get 6 s, requests in progress 35 s, and the delivery of hints 15 s. Then the store is closed.
  stop_grace_period: 60s
  mem_limit: 1g
  cpus: 2
  networks:
    default:
      # This name resolves to the addresses of all nodes.
      aliases: [nodes]
  depends_on:
    secret: { condition: service_completed_successfully }
    certificate: { condition: service_completed_successfully }
  healthcheck:
    test: [CMD, quoit, ready, --full]
    interval: 5s
    timeout: 10s
    start_period: 2m

services:
  # These two services create the credentials, unless the volume has them already.
  secret:
    <<: *container
    build:
      context: ../..
      dockerfile: node/containers/Containerfile
    command: [ca, secret, /etc/quoit/secret]
    volumes: [credentials:/etc/quoit]
  certificate:
    <<: *container
    command: [ca, https, --out, /etc/quoit, localhost, 127.0.0.1, nodes]
    volumes: [credentials:/etc/quoit]
    depends_on:
      secret: { condition: service_completed_successfully }

  node-1:
    <<: *node
    environment:
      <<: *settings
      QUOIT_NODE_NAME: node-1
      QUOIT_NODE_ADVERTISE: node-1:7101
    volumes: [credentials:/etc/quoit:ro, data-1:/var/lib/quoit]
    ports: [127.0.0.1:7201:7201, 127.0.0.1:7271:7271]
  node-2:
    <<: *node
    environment:
      <<: *settings
      QUOIT_NODE_NAME: node-2
      QUOIT_NODE_ADVERTISE: node-2:7101
    volumes: [credentials:/etc/quoit:ro, data-2:/var/lib/quoit]
    ports: [127.0.0.1:7202:7201, 127.0.0.1:7272:7271]
  node-3:
    <<: *node
    environment:
      <<: *settings
      QUOIT_NODE_NAME: node-3
      QUOIT_NODE_ADVERTISE: node-3:7101
    volumes: [credentials:/etc/quoit:ro, data-3:/var/lib/quoit]
    ports: [127.0.0.1:7203:7201, 127.0.0.1:7273:7271]

  # Creates the cluster, at the first `up` only: nodes that have all lost their data must not become an empty cluster.
  init:
    <<: *container
    command: [init, --nodes, "3", --once, /etc/quoit/cluster-exists]
    environment: *administrator
    volumes: [credentials:/etc/quoit]
    depends_on: [node-1, node-2, node-3]
  # Makes `up --detach` return only when the cluster serves. Let your applications depend on the same.
  ready:
    <<: *container
    command: [--version]
    depends_on:
      init: { condition: service_completed_successfully }
      node-1: { condition: service_healthy }
      node-2: { condition: service_healthy }
      node-3: { condition: service_healthy }

volumes:
  credentials:
  data-1:
  data-2:
  data-3:
