package gateway

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"dht/events"
)

// maxRequest is the size limit of a request, which has at most two keys.
const maxRequest = 16 << 10

// request is the message that asks for a listing of keys, or for a stream of changes. A key or prefix that is not UTF-8
// goes, in base64, in the field whose name ends with 64.
type request struct {
	Key      *string `json:"key,omitempty"`
	Key64    []byte  `json:"key64,omitempty"`
	Prefix   string  `json:"prefix,omitempty"`
	Prefix64 []byte  `json:"prefix64,omitempty"`
	After    string  `json:"after,omitempty"`
	After64  []byte  `json:"after64,omitempty"`
	Limit    int     `json:"limit,omitempty"`
	Values   bool    `json:"values,omitempty"`

	nullKey bool // "key" or "key64" is null
}

// parseRequest decodes a message. The message may have the fields that valid names, and their base64 forms. Fields that
// begin with "x-" are ignored, and any other field is an error. An empty message has no fields.
func parseRequest(data []byte, valid ...string) (r request, err error) {
	if len(data) > maxRequest {
		return r, fmt.Errorf("%w: the request has %d bytes, and the limit is %d", events.ErrTooLarge, len(data), maxRequest)
	}
	if len(bytes.TrimSpace(data)) == 0 {
		return r, nil
	}

	var fields map[string]json.RawMessage
	if !utf8.Valid(data) || json.Unmarshal(data, &fields) != nil {
		return r, fmt.Errorf(`%w: send one JSON object in UTF-8, such as {"prefix":"app/"}`, events.ErrBadRequest)
	}

	for _, name := range slices.Sorted(maps.Keys(fields)) {
		plain, isBase64 := strings.CutSuffix(name, "64")
		mayBeBase64 := plain == "key" || plain == "prefix" || plain == "after"
		if plain == "key" && string(fields[name]) == "null" {
			r.nullKey = true
		}
		switch {
		case strings.HasPrefix(name, "x-"):
		case !slices.Contains(valid, plain), isBase64 && !mayBeBase64:
			return r, fmt.Errorf("%w: field %.32q: the valid fields are %s",
				events.ErrBadRequest, name, strings.Join(valid, ", "))
		case isBase64 && fields[plain] != nil:
			return r, fmt.Errorf("%w: send either %q or %q", events.ErrBadRequest, plain, name)
		// Fields are decoded one at a time, so that the error can name the wrong one.
		case json.Unmarshal(fmt.Appendf(nil, "{%q:%s}", name, fields[name]), &r) != nil:
			return r, fmt.Errorf("%w: field %q has the wrong type or encoding", events.ErrBadRequest, name)
		}
	}
	return r, nil
}

// prefix returns the prefix from whichever field has it. parseRequest allows only one of the two.
func (r *request) prefix() []byte { return append([]byte(r.Prefix), r.Prefix64...) }

func (r *request) after() []byte { return append([]byte(r.After), r.After64...) }

// key returns nil if the request has no such field.
func (r *request) key() []byte {
	if r.Key != nil {
		return []byte(*r.Key)
	}
	return r.Key64
}

// encode returns v as a line of JSON.
func encode(v any) []byte {
	var line bytes.Buffer
	out := json.NewEncoder(&line)
	out.SetEscapeHTML(false)
	_ = out.Encode(v) // the types of this package always encode
	return line.Bytes()
}
