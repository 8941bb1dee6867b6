package web

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net/http"
	"strings"

	"dht/events"
	"dht/nodes/access"
)

// Options say to whom a server answers, and how.
type Options struct {
	TLS    *tls.Config   // nil: in plain
	Users  *access.Users // nil: everybody may do everything
	Hosts  []string      // names of this server beside those that nobody else can have: a reverse proxy's, for one
	Logger *slog.Logger
}

func (o Options) scheme() string {
	if o.TLS != nil {
		return "https"
	}
	return "http"
}

type userKey struct{}

// userOf is the user of a request; nil where there are no users.
func userOf(r *http.Request) *access.User {
	user, _ := r.Context().Value(userKey{}).(*access.User)
	return user
}

// authenticate takes a user and password by HTTP Basic, as browsers ask for them, or by Bearer USER.PASSWORD.
// Supervisors have neither.
func (s *Server) authenticate(r *http.Request) (*http.Request, error) {
	if s.Users == nil || r.URL.Path == "/healthz" || r.URL.Path == "/readyz" {
		return r, nil
	}
	name, password, given := r.BasicAuth()
	if !given {
		token, _ := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
		if name, password, given = strings.Cut(token, "."); !given {
			return r, fmt.Errorf("%w: login required: send a user name and password", events.ErrRefused)
		}
	}
	user, err := s.Users.Authenticate(r.Context(), r.RemoteAddr, name, password)
	if err != nil {
		return r, err
	}
	return r.WithContext(context.WithValue(r.Context(), userKey{}, user)), nil
}

// unauthorized answers a request without the right password, so that a browser asks for it.
func unauthorized(w http.ResponseWriter, r *http.Request, err error) {
	if events.CodeOf(err) != events.ErrRefused {
		failOrRetry(w, r, err)
		return
	}
	w.Header().Set("WWW-Authenticate", `Basic realm="dht", charset="UTF-8"`)
	failWith(w, http.StatusUnauthorized, err)
}

// opOf is what a request does with a key.
func opOf(method string) events.Op {
	switch method {
	case http.MethodPut:
		return events.OpPut
	case http.MethodDelete:
		return events.OpDelete
	}
	return events.OpGet
}

// forMonitors answers only who may see how the nodes are.
func forMonitors(what string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := userOf(r).Require(access.Monitor, what); err != nil {
			forbid(w, err)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// forbid answers what a user may not do.
func forbid(w http.ResponseWriter, err error) { failWith(w, http.StatusForbidden, err) }
