package web

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"dht/client"
	"dht/events"
)

// plainBase64 converts URL-safe base64 to the standard alphabet. It also restores each +, which the decoding of a query
// turns into a space.
var plainBase64 = strings.NewReplacer(" ", "+", "-", "+", "_", "/")

// keyOf returns the key from the path, or else from the parameter key64, which holds it in base64.
func keyOf(escaped string, query url.Values) ([]byte, error) {
	key, err := url.PathUnescape(escaped)
	switch {
	// Nothing is left to decode if the path is malformed, or if there is no key64 and so the path has the key.
	case err != nil || !query.Has("key64"):
	case escaped != "":
		err = errors.New("give it in the path or in key64, not both")
	default:
		var decoded []byte
		decoded, err = base64.RawStdEncoding.DecodeString(plainBase64.Replace(strings.TrimRight(query.Get("key64"), "=")))
		key = string(decoded)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: key: %v", events.ErrBadRequest, err)
	}
	return []byte(key), events.CheckKey([]byte(key))
}

// key serves /v1/keys/KEY.
func (s *site) key(w http.ResponseWriter, r *http.Request, key []byte) {
	switch r.Method {
	case http.MethodGet, http.MethodHead:
		s.get(w, r, key)
	case http.MethodPut:
		s.put(w, r, key)
	case http.MethodDelete:
		s.delete(w, r, key)
	default:
		wrongMethod(w, "GET, HEAD, PUT, DELETE")
	}
}

func wrongMethod(w http.ResponseWriter, allow string) {
	w.Header().Set("Allow", allow)
	failWith(w, http.StatusMethodNotAllowed,
		fmt.Errorf("%w: method not allowed; the allowed methods are %s", events.ErrBadRequest, allow))
}

// levelOf returns the option for the request's consistency level, if it has one.
func levelOf(values url.Values) ([]client.Option, error) {
	if !values.Has("level") {
		return nil, nil
	}
	level, err := events.ParseLevel(values.Get("level"))
	return []client.Option{client.Level(level)}, err
}

// get serves a value as a download, which browsers neither run nor display.
func (s *site) get(w http.ResponseWriter, r *http.Request, key []byte) {
	values, err := query(r, "key64", "level")
	opts, errLevel := levelOf(values)
	wants, errWants := preconditionOf(r)
	if err = cmp.Or(err, errLevel, errWants); err != nil {
		fail(w, err)
		return
	}

	// The size of the value is not known yet. Acquire memory for the largest from s.work, the budget of all API
	// requests, and release the excess after the read.
	if err := s.work.take(r.Context(), readCost); err != nil {
		fail(w, err)
		return
	}
	result, err := s.Client.Get(r.Context(), key, opts...)
	s.work.Release(readCost - int64(len(result.Value)))
	defer s.work.Release(int64(len(result.Value)))
	if err != nil {
		fail(w, err)
		return
	}
	found(w, r, result, wants)
}

// found responds with a value, subject to the request's precondition.
func found(w http.ResponseWriter, r *http.Request, result client.Result, wants precondition) {
	h := w.Header()
	h.Set("ETag", tagOf(result.Version))
	h.Set("Dht-Node", result.Node)
	h.Set("Dht-Version", result.Version.String())
	if result.Expires != 0 {
		h.Set("Dht-Expires", strconv.FormatInt(result.Expires, 10))
	}
	switch {
	// If-Match has failed.
	case wants.match != nil && !wants.match.matches(result.Version, false):
		preconditionFailed(w, result.Version,
			fmt.Errorf("%w: the key exists, and its current version is %s", events.ErrRefused, result.Version))
	// If-None-Match has failed.
	case !wants.allows(result.Version):
		w.WriteHeader(http.StatusNotModified)
	default:
		h.Set("Content-Type", "application/octet-stream")
		h.Set("Content-Disposition", "attachment")
		h.Set("Content-Length", strconv.Itoa(len(result.Value)))
		h.Set("Accept-Ranges", "none")
		send(w, r, result.Value)
	}
}

func (s *site) put(w http.ResponseWriter, r *http.Request, key []byte) {
	// If the node is paused, as when its machine sleeps, the sender may give up and write again. Cancel this write
	// then, so that it cannot overwrite the later one.
	r, stop := s.untilPause(r)
	defer stop()
	opts, err := putOptions(r)
	wants, errWants := preconditionOf(r)
	if err = cmp.Or(err, errWants); err != nil {
		fail(w, err)
		return
	}

	body := body{limit: s.bodies}
	defer body.release()
	switch err := body.read(w, r); {
	case errors.Is(err, errSlow):
		w.Header().Set("Connection", "close")
		failWith(w, http.StatusRequestTimeout, err)
	case err != nil:
		fail(w, err)
	default:
		s.answerWrite(w, r, key, wants, int64(len(body.value)), func(condition ...client.Option) (client.Result, error) {
			return s.Client.Put(r.Context(), key, body.value, slices.Concat(condition, opts, answerOptions(r))...)
		})
	}
}

// putOptions returns the options for the level and the expiry that a put requests.
func putOptions(r *http.Request) ([]client.Option, error) {
	values, err := query(r, "key64", "ttl", "expires", "level")
	opts, errLevel := levelOf(values)
	err = cmp.Or(err, errLevel)

	switch {
	case err != nil:
		return nil, err
	case values.Has("ttl") && values.Has("expires"):
		return nil, fmt.Errorf("%w: give ttl or expires, not both", events.ErrBadRequest)
	case values.Has("ttl"):
		ttl, err := events.ParseDuration(values.Get("ttl"))
		if err != nil || ttl <= 0 {
			return nil, fmt.Errorf("%w: ttl %q: use a positive duration such as 10s, 5m or 24h",
				events.ErrBadRequest, values.Get("ttl"))
		}
		return append(opts, client.TTL(ttl)), nil
	case values.Has("expires"):
		at, err := strconv.ParseInt(values.Get("expires"), 10, 64)
		if err != nil || at <= 0 {
			return nil, fmt.Errorf("%w: expires %q: use a Unix time in milliseconds",
				events.ErrBadRequest, values.Get("expires"))
		}
		return append(opts, client.ExpireAt(at)), nil
	}
	return opts, nil
}

func (s *site) delete(w http.ResponseWriter, r *http.Request, key []byte) {
	// A pause of the node cancels the delete, as it does a put.
	r, stop := s.untilPause(r)
	defer stop()
	values, err := query(r, "key64", "level")
	opts, errLevel := levelOf(values)
	wants, errWants := preconditionOf(r)
	if err = cmp.Or(err, errLevel, errWants); err != nil {
		fail(w, err)
		return
	}

	s.answerWrite(w, r, key, wants, 0, func(condition ...client.Option) (client.Result, error) {
		return s.Client.Delete(r.Context(), key, slices.Concat(condition, opts, answerOptions(r))...)
	})
}

// answerOptions returns the options that collect the nodes' answers to a write, which the response lists. A minimal
// response has no body, so it needs no options, and the write then goes straight to an owner.
func answerOptions(r *http.Request) []client.Option {
	if prefersMinimal(r) {
		return nil
	}
	return []client.Option{client.NearAnswers()}
}

// prefersMinimal reports whether the request has the preference return=minimal of RFC 7240.
func prefersMinimal(r *http.Request) bool {
	for preference := range strings.SplitSeq(strings.Join(r.Header.Values("Prefer"), ","), ",") {
		preference, _, _ = strings.Cut(preference, ";")
		name, value, _ := strings.Cut(preference, "=")
		if strings.EqualFold(strings.TrimSpace(name), "return") {
			return strings.Trim(value, ` "`) == "minimal"
		}
	}
	return false
}

// answerWrite executes a put or delete, and responds with the result. size is the length of the value. The function do
// sends the write, with the options that express the precondition.
func (s *site) answerWrite(w http.ResponseWriter, r *http.Request, key []byte,
	wants precondition, size int64, do func(...client.Option) (client.Result, error)) {
	work := writeCost + size
	if err := s.work.take(r.Context(), work); err != nil {
		fail(w, err)
		return
	}
	defer s.work.Release(work)

	result, err := s.write(r.Context(), key, wants, func(condition ...client.Option) (client.Result, error) {
		if r.Context().Err() != nil { // the node may have been paused; see untilPause
			return client.Result{}, context.Cause(r.Context())
		}
		return do(condition...)
	})

	switch {
	case result.Status == events.StatusUnchanged:
		// The precondition does not hold, so nothing was written. Before is the key's current version.
		preconditionFailed(w, result.Before, err)
	case err != nil:
		fail(w, err)
	default:
		if result.Status == events.StatusStored {
			w.Header().Set("ETag", tagOf(result.Version))
		}
		if prefersMinimal(r) {
			w.Header().Set("Preference-Applied", "return=minimal")
			w.WriteHeader(http.StatusNoContent)
			return
		}
		reply(w, http.StatusOK, result.Report())
	}
}

// explain responds with the explanation of a key's placement. A missing key is not an error.
func (s *site) explain(w http.ResponseWriter, r *http.Request, key []byte) {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		wrongMethod(w, "GET, HEAD")
		return
	}
	if _, err := query(r, "key64"); err != nil {
		fail(w, err)
		return
	}

	if err := s.work.take(r.Context(), readCost); err != nil {
		fail(w, err)
		return
	}
	defer s.work.Release(readCost)

	e, err := s.Client.Explain(r.Context(), key)
	// Even after an error, e is worth returning if it names the owners.
	if e.Owners == nil {
		fail(w, err)
		return
	}

	// From here on, the server waits for the client.
	connectionOf(r).markProgress()
	reply(w, http.StatusOK, e.Report(client.FromCluster))
}
