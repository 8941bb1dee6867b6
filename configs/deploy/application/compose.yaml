# An application whose service `redis` is a node of your cluster. The node joins as a leaf, and so stores no keys.
# docs/guides/applications.md has the steps. The file .env beside this one sets DHT_TOKEN and REDIS_PASSWORD.

services:
  redis:
    image: dht # docker build -t dht -f configs/deploy/Dockerfile .
    pull_policy: never
    # The first start joins. Later ones find their credentials by the same token, so leave it in .env.
    command: [join, "${DHT_TOKEN:?run dht invite NAME --leaf}", --redis, "0.0.0.0:6379", --redis-insecure]
    volumes: ["dht:/data"]
    # Keep the `networks` of the service that this one replaces.
    # Do not add `ports`. Port 6379 has no TLS, and Docker's proxy gives outsiders a private address.
    read_only: true
    tmpfs: ["/tmp:mode=1777"] # for the values of a large undo
    restart: unless-stopped
    healthcheck: # lets the application wait until the node has joined
      test: [CMD, curl, -fsSk, --noproxy, "127.0.0.1", "https://127.0.0.1:8401/readyz"]
      interval: 5s
      start_period: 1m

  gitea:
    image: docker.gitea.com/gitea:1.25
    environment:
      GITEA__session__PROVIDER: redis
      GITEA__session__PROVIDER_CONFIG: &redis "redis://gitea:${REDIS_PASSWORD:?run dht users add gitea --app}@redis:6379"
      GITEA__global_lock__SERVICE_TYPE: redis
      GITEA__global_lock__SERVICE_CONN_STR: *redis
    volumes: ["gitea:/data"]
    ports: ["127.0.0.1:3000:3000"]
    restart: unless-stopped
    depends_on:
      redis: {condition: service_healthy}

volumes:
  dht:
  gitea:
