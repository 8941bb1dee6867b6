package gateway

import (
	"bytes"
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
	"slices"
	"strings"

	"dht/events"
)

// maxRequest is the size limit of a request, which has at most two keys.
const maxRequest = 16 << 10

// request is the message that asks for a listing of keys, a stream of changes, or a job. A key or prefix that is not
// UTF-8 goes, in base64, in the field whose name ends with 64.
type request struct {
	Key      *string `json:"key,omitempty"`
	Key64    []byte  `json:"key64,omitempty"`
	Prefix   string  `json:"prefix,omitempty"`
	Prefix64 []byte  `json:"prefix64,omitempty"`
	After    string  `json:"after,omitempty"`
	After64  []byte  `json:"after64,omitempty"`
	Limit    int     `json:"limit,omitempty"`
	Values   bool    `json:"values,omitempty"`
	Lease    int64   `json:"lease,omitempty"` // in milliseconds, like Wait
	Wait     int64   `json:"wait,omitempty"`

	nullKey bool // "key" or "key64" is null
}

var errNotObject = fmt.Errorf(`%w: send one JSON object in UTF-8, such as {"prefix":"app/"}; `+
	"send a key that is not UTF-8 as base64 (key64, prefix64, after64)", events.ErrBadRequest)

// parseRequest is [parseFields] for a request.
func parseRequest(data []byte, valid ...string) (r request, err error) {
	r.nullKey, err = parseFields(data, &r, valid...)
	return r, err
}

// parseFields decodes a message into a struct. The message may have each field that valid names once, in its plain
// form, or in its base64 form if the struct has that. As on the other subjects, a field that is null or begins with
// "x-" is ignored, and any other field is an error. An empty message has no fields.
func parseFields(data []byte, into any, valid ...string) (nullKey bool, err error) {
	if len(data) > maxRequest {
		return false, fmt.Errorf("%w: the request has %d bytes, and the limit is %d",
			events.ErrTooLarge, len(data), maxRequest)
	}
	if len(bytes.TrimSpace(data)) == 0 {
		return false, nil
	}

	// Invalid UTF-8 and lone surrogates fail here. Repeated names pass, because they are harmless in ignored fields.
	var list fields
	if json.Unmarshal(data, &list, jsontext.AllowDuplicateNames(true)) != nil {
		return false, errNotObject
	}

	seen := map[string]bool{}
	for _, f := range list {
		plain, isBase64 := strings.CutSuffix(f.name, "64")
		mayBeBase64 := plain == "key" || plain == "prefix" || plain == "after"
		switch {
		case f.value.Kind() == 'n':
			nullKey = nullKey || plain == "key"
			continue
		case strings.HasPrefix(f.name, "x-"):
			continue
		case !slices.Contains(valid, plain), isBase64 && !mayBeBase64:
			return false, fmt.Errorf("%w: field %.32q: the valid fields are %s",
				events.ErrBadRequest, f.name, strings.Join(valid, ", "))
		case seen[plain]:
			return false, fmt.Errorf("%w: the request has more than one %s", events.ErrBadRequest, plain)
		}
		seen[plain] = true

		// Fields are decoded one at a time, so that the error can name the wrong one. Some encoders break base64 into
		// lines, which the other subjects accept too.
		object := fmt.Appendf(nil, "{%q:%s}", f.name, f.value)
		if json.Unmarshal(object, into, jsonv1.ParseBytesWithLooseRFC4648(true), json.RejectUnknownMembers(true)) != nil {
			return false, fmt.Errorf("%w: field %q has the wrong type or encoding", events.ErrBadRequest, f.name)
		}
	}
	return nullKey, nil
}

// field is a member of a JSON object.
type field struct {
	name  string
	value jsontext.Value
}

// fields are the members of a JSON object, in order and with repeats. null has none.
type fields []field

// UnmarshalJSONFrom implements [json.UnmarshalerFrom].
func (list *fields) UnmarshalJSONFrom(in *jsontext.Decoder) error {
	start, err := in.ReadToken()
	if err != nil || start.Kind() == 'n' {
		return err
	}
	if start.Kind() != '{' {
		return errNotObject
	}

	for in.PeekKind() != '}' {
		var f field
		if err := json.UnmarshalDecode(in, &f.name); err != nil {
			return err
		}
		if err := json.UnmarshalDecode(in, &f.value); err != nil {
			return err
		}
		*list = append(*list, f)
	}
	_, err = in.ReadToken()
	return err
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
	out := jsonv1.NewEncoder(&line)
	out.SetEscapeHTML(false)
	_ = out.Encode(v) // the types of this package always encode
	return line.Bytes()
}
