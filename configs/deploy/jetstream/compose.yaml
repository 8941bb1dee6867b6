# Three NATS servers, which keep the records, and two nodes without a disk. Each node is two processes: one is active,
# the other is a standby. A lease decides which is which.

name: dht-jetstream

x-server: &server
  image: nats:2.15
  restart: unless-stopped

x-node: &node
  build:
    context: ../../..
    dockerfile: configs/deploy/Dockerfile
  environment:
    DHT_CONFIG: /cluster.toml
  volumes: ["./cluster.toml:/cluster.toml:ro"]
  read_only: true
  tmpfs: ["/tmp:mode=1777"] # for the values of a large undo
  restart: unless-stopped # a process that loses its lease exits, and restarts as the standby
  deploy:
    replicas: 2

services:
  nats-1:
    <<: *server
    command: [--name, nats-1, --config, /nats.conf]
    volumes: ["./nats.conf:/nats.conf:ro", "streams-1:/data"]
  nats-2:
    <<: *server
    command: [--name, nats-2, --config, /nats.conf]
    volumes: ["./nats.conf:/nats.conf:ro", "streams-2:/data"]
  nats-3:
    <<: *server
    command: [--name, nats-3, --config, /nats.conf]
    volumes: ["./nats.conf:/nats.conf:ro", "streams-3:/data"]

  # --insecure: in a container, http must listen on all addresses. Only this network can reach it.
  north:
    <<: *node
    command: [node, north, --standby, --insecure]
    healthcheck:
      test: [CMD, curl, -fsS, --noproxy, "127.0.0.1", "http://127.0.0.1:8401/healthz"]
  south:
    <<: *node
    command: [node, south, --standby, --insecure]
    healthcheck:
      test: [CMD, curl, -fsS, --noproxy, "127.0.0.1", "http://127.0.0.1:8402/healthz"]

volumes:
  streams-1:
  streams-2:
  streams-3:
