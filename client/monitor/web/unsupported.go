package web

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	"dht/events"
)

// refusal is the response to an unsupported request.
type refusal struct {
	status int
	err    error
}

func refuse(status int, format string, args ...any) *refusal {
	return &refusal{status, fmt.Errorf("%w: "+format, append([]any{events.ErrBadRequest}, args...)...)}
}

// checkSupported rejects an API request with an unsupported header or body that would change its meaning. Ignoring that
// part would execute something other than the client intended.
func checkSupported(r *http.Request) *refusal {
	for _, field := range []string{"X-Http-Method-Override", "X-Http-Method", "X-Method-Override"} {
		if r.Header.Get(field) != "" {
			return refuse(http.StatusBadRequest,
				"%s is not supported: send the request with the intended method", field)
		}
	}

	// Headers such as Dht-Expires occur only in responses.
	for field := range r.Header {
		if strings.HasPrefix(field, "Dht-") {
			return refuse(http.StatusBadRequest,
				"%s is not a request header; to set an expiry, use ?ttl=1h or ?expires=UNIX-MILLISECONDS",
				field)
		}
	}

	switch r.Method {
	case http.MethodGet, http.MethodHead, http.MethodDelete:
		if r.ContentLength != 0 {
			return refuse(http.StatusBadRequest, "a %s request must not have a body", r.Method)
		}
	}

	switch r.Method {
	case http.MethodPut, http.MethodDelete:
		return checkSupportedWrite(r)
	}
	return nil // RFC 9110 allows ignoring the other headers of a read
}

// integrityHeaders lists the headers that request integrity checks, which this server does not perform.
var integrityHeaders = []string{"Content-Digest", "Content-Md5", "Digest", "Repr-Digest", "Signature-Input"}

// checkSupportedWrite is the part of checkSupported for a put or delete.
func checkSupportedWrite(r *http.Request) *refusal {
	h := r.Header
	// If a condition or a checksum were ignored, the write would succeed where the client wants it to fail.
	for field := range h {
		isCondition := field == "If" || strings.HasPrefix(field, "If-")
		supported := field == "If-Match" || field == "If-None-Match"
		if supported {
			continue
		}
		if isCondition || slices.Contains(integrityHeaders, field) {
			return refuse(http.StatusNotImplemented,
				"%s is not supported; the supported conditions are If-Match and If-None-Match", field)
		}
	}

	// The server supports neither partial writes nor the header Expires.
	for _, field := range []string{"Content-Range", "Range"} {
		if h.Get(field) != "" {
			return refuse(http.StatusBadRequest, "%s is not supported: send the whole value", field)
		}
	}
	if h.Get("Expires") != "" {
		return refuse(http.StatusBadRequest, "Expires is not supported: use ?ttl=1h or ?expires=UNIX-MILLISECONDS")
	}

	// The body is stored as it is, so it would keep its compression or its multipart framing.
	for _, coding := range h.Values("Content-Encoding") {
		if !strings.EqualFold(strings.TrimSpace(coding), "identity") {
			return refuse(http.StatusUnsupportedMediaType,
				"Content-Encoding %s is not supported: send the value unencoded", coding)
		}
	}
	if kind := h.Get("Content-Type"); strings.HasPrefix(strings.ToLower(strings.TrimSpace(kind)), "multipart/") {
		return refuse(http.StatusUnsupportedMediaType,
			"Content-Type %s is not supported: send the raw value, as curl -T FILE or --data-binary does", kind)
	}
	return nil
}

// answer sends the refusal.
func (f *refusal) answer(w http.ResponseWriter) {
	if f.status == http.StatusUnsupportedMediaType {
		w.Header().Set("Accept-Encoding", "identity")
	}
	failWith(w, f.status, f.err)
}
