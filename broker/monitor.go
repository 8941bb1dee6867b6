package broker

import "net/http"

// Monitor returns a handler for nats-server's /varz, /connz and /routez, with their usual query parameters. It
// withholds user names and subscriptions, and disallows cross-origin reads.
func (b *Broker) Monitor() http.Handler {
	mux := http.NewServeMux()
	for path, serve := range map[string]http.HandlerFunc{
		"/varz":   b.server.HandleVarz,
		"/connz":  b.server.HandleConnz,
		"/routez": b.server.HandleRoutez,
	} {
		mux.HandleFunc("GET "+path, func(w http.ResponseWriter, r *http.Request) {
			query := r.URL.Query()
			query.Del("auth")
			query.Del("subs")
			r.URL.RawQuery = query.Encode()
			w.Header().Set("Content-Type", "text/plain; charset=utf-8") // of its errors
			serve(sameOrigin{w}, r)
		})
	}
	return mux
}

// sameOrigin removes the CORS header from a response.
type sameOrigin struct{ http.ResponseWriter }

func (w sameOrigin) WriteHeader(status int) {
	w.Header().Del("Access-Control-Allow-Origin")
	w.ResponseWriter.WriteHeader(status)
}
