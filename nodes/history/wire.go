package history

import (
	"bytes"
	"compress/flate"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"

	"dht/events"
)

// Verb is the name of the management request that carries a [Query]. Like every management request, it requires an
// admin with access to all keys.
const Verb = "history"

// MaxPage limits the bytes of a page, unless a single line is longer.
const MaxPage = 512 << 10

type request struct {
	Query
	MaxBytes int
}

// EncodeQuery returns the body of a request for a page of about maxBytes.
func EncodeQuery(q Query, maxBytes int) []byte {
	body, _ := json.Marshal(request{q, maxBytes}) // numbers and bytes cannot fail
	return body
}

// Handler returns the handler of [Verb] for a journal. It replies in gob, because the longest value would not fit a
// message as JSON, and compresses the reply for slow links.
func Handler(read func(q Query, maxBytes int) (Page, error)) func(body []byte) ([]byte, error) {
	return func(body []byte) ([]byte, error) {
		var r request
		if err := json.Unmarshal(body, &r); err != nil {
			return nil, fmt.Errorf("%w: decode the history query: %v", events.ErrBadRequest, err)
		}
		page, err := read(r.Query, min(max(r.MaxBytes, 1), MaxPage))
		if err != nil {
			return nil, err
		}

		var reply bytes.Buffer
		w, _ := flate.NewWriter(&reply, flate.BestSpeed) // the level is valid
		err = errors.Join(gob.NewEncoder(w).Encode(page), w.Close())
		return reply.Bytes(), err
	}
}

// DecodePage decodes a reply of [Handler]. Empty values become nil.
func DecodePage(reply []byte) (page Page, err error) {
	if err := gob.NewDecoder(flate.NewReader(bytes.NewReader(reply))).Decode(&page); err != nil {
		return Page{}, fmt.Errorf("decode a page of history: %w", err)
	}
	return page, nil
}
