// Package web is a node's HTTP server: the web UI, the JSON API, server-sent events, health checks and Prometheus
// metrics. The API is documented in docs/reference/http.md and in openapi.json, which nodes serve at /v1/openapi.json.
//
// Where the cluster has users, every route except /healthz and /readyz requires a login. Browsers are served on the
// same origin only, and a stored value is never served as anything that can run.
//
// The server is an ordinary client of the cluster. It reaches its own node only through [Backend]. That client has the
// node's rights, so each route checks those of the user. Connections, event streams and the memory of requests are
// limited, so that HTTP clients cannot exhaust the node.
//
// Read server.go first, which admits a request, and then site.go, which routes it.
package web
