# An image with only the program. Build it in the root of the repository:
#
#   docker build -t dht -f configs/deploy/Dockerfile .

FROM golang:1.27 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
# Includes .git, from which the build takes the version that `dht --version` and `dht status` report.
COPY . .
RUN CGO_ENABLED=0 go build -trimpath -ldflags=-s -o /dht .
RUN CGO_ENABLED=0 .ci/packages/licences >/copyright

FROM alpine:3.22
COPY --from=build /dht /usr/local/bin/dht
COPY --from=build /copyright /usr/share/doc/dht/copyright
# curl is for the health check. A new volume inherits the owner of the directory on which it is mounted.
RUN apk add --no-cache curl && install -d -o 65532 -g 65532 /data /etc/dht
# Numeric, because Kubernetes cannot tell whether a name is root.
USER 65532:65532
# `dht join` keeps its credentials and the node's data below HOME.
ENV HOME=/data
# Checks this process only. `dht status` is unsuitable: it fails while any node is down.
# The port is that of `http` in the cluster file. The certificate is not verified, and a cluster may have no TLS.
# Docker passes the host's proxy settings to every container.
HEALTHCHECK CMD curl -fsk --noproxy 127.0.0.1 https://127.0.0.1:8401/healthz || curl -fsS --noproxy 127.0.0.1 http://127.0.0.1:8401/healthz
ENTRYPOINT ["dht"]
