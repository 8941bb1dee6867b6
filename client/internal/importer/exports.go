package importer

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"regexp"
	"slices"
	"time"
	"unicode/utf8"
)

// consulExport parses one element of the output of "consul kv export" or of /v1/kv/?recurse.
func consulExport(raw []byte) ([]Item, error) {
	var in struct {
		Key   string
		Flags uint64
		Value []byte
	}
	if err := json.Unmarshal(raw, &in); err != nil {
		return nil, fmt.Errorf("it looks like a Consul export, whose values are base64: %w", err)
	}
	item := Item{Key: []byte(in.Key), Value: in.Value}
	return []Item{item}, checkItem(item)
}

// redisDump parses one line of redis-dump. It accepts only one database, because two may contain the same key.
// key is the default for its field "key".
func (p *itemParser) redisDump(key string, raw []byte) ([]Item, error) {
	in := struct {
		DB    json.Number
		Key   string
		TTL   float64 // seconds, as Redis's TTL command returns them
		Type  string
		Value json.RawMessage
		Size  *int
	}{Key: key, TTL: noTTL, Value: json.RawMessage("null")}
	if err := json.Unmarshal(raw, &in); err != nil {
		return nil, fmt.Errorf("it looks like a redis-dump line, but is invalid: %w", err)
	}
	if in.TTL == goneTTL || in.Type == "none" {
		p.options.warn("skipped %q, which was gone when redis-dump read it", in.Key)
		return nil, nil
	}
	if p.redisDB == "" {
		p.redisDB = in.DB.String()
	}
	switch {
	case in.DB.String() != p.redisDB:
		return nil, fmt.Errorf("%q is from database %s, but earlier keys are from %s: export one database at a time",
			in.Key, in.DB, p.redisDB)
	case in.Type != "string":
		return nil, fmt.Errorf("%q is a Redis %s, but only strings can be loaded: "+
			"remove the other types from the file",
			in.Key, in.Type)
	case in.TTL > float64(math.MaxInt64/time.Second):
		return nil, fmt.Errorf("the ttl of %q is too large", in.Key)
	}
	text, err := field{"value", in.Value}.text()
	if err != nil {
		return nil, err
	}
	item := Item{Key: []byte(in.Key), Value: []byte(text)}
	if in.Size != nil {
		item.Value, err = redisDumpValue(item.Value, *in.Size)
		if err != nil {
			return nil, fmt.Errorf("the value of %q %w", in.Key, err)
		}
	}
	if in.TTL >= 0 {
		item.setTTL(time.Duration(in.TTL * float64(time.Second)))
	}
	return []Item{item}, checkItem(item)
}

// isRedisDumpObject reports whether fields are the output of the npm or Python redis-dump, which map each key to its
// type, its value and perhaps its TTL.
func isRedisDumpObject(fields []field) bool {
	return len(fields) > 0 && !slices.ContainsFunc(fields, func(f field) bool {
		if !f.is('{') {
			return true
		}
		var entry struct {
			Type                 string
			Value, TTL, ExpireAt json.RawMessage
		}
		in := json.NewDecoder(bytes.NewReader(f.value))
		in.DisallowUnknownFields()
		return in.Decode(&entry) != nil || entry.Value == nil ||
			!slices.Contains([]string{"string", "list", "set", "zset", "hash"}, entry.Type)
	})
}

func (p *itemParser) redisDumpObject(fields []field) (all []Item, _ error) {
	for _, f := range fields {
		items, err := p.redisDump(f.name, f.value)
		if err != nil {
			return nil, err
		}
		all = append(all, items...)
	}
	return all, nil
}

// The results of Redis's TTL command for a key without a TTL, and for a missing key.
const (
	noTTL   = -1
	goneTTL = -2
)

// redisDumpValue decodes a value that "redis-dump -b" wrote as base64. Only size, the length of the original in bytes
// or characters, tells such a value from a plain one.
func redisDumpValue(text []byte, size int) ([]byte, error) {
	hasSize := func(b []byte) bool { return len(b) == size || utf8.RuneCount(b) == size }
	if hasSize(text) {
		return text, nil
	}
	decoded, err := base64.StdEncoding.AppendDecode(nil, text)
	switch {
	case err != nil:
		return text, nil
	case !hasSize(decoded):
		return nil, errors.New("may be base64 or plain text, and its size fits neither")
	}
	return decoded, nil
}

// etcdExport reads the output of "etcdctl get --prefix -w json", which is one object of any length, in batches.
// An export that fits into one batch is checked completely before anything is returned.
type etcdExport struct {
	limit    *io.LimitedReader // bounds one entry
	in       *json.Decoder
	inKvs    bool
	hasValue bool // some entry so far had one
	done     bool
}

// beginsEtcdExport reports whether head is the start of such an object.
func beginsEtcdExport(head []byte) bool {
	const pattern = `^\{\s*("count"\s*:\s*\d+\s*,\s*)?"header"\s*:\s*\{[^{}]*\}\s*,\s*"kvs"\s*:\s*\[`
	return regexp.MustCompile(pattern).Match(head)
}

// isEmptyEtcdExport reports whether fields are those of an export without entries: a header, and perhaps a count.
func isEmptyEtcdExport(fields []field) bool {
	return !slices.ContainsFunc(fields, func(f field) bool {
		return f.name != "count" && (f.name != "header" || !bytes.Contains(f.value, []byte(`"cluster_id"`)))
	})
}

func newEtcdExport(r io.Reader) *etcdExport {
	limit := &io.LimitedReader{R: r, N: maxObject}
	e := &etcdExport{limit: limit, in: json.NewDecoder(limit)}
	_, _ = e.in.Token() // the caller has seen the opening brace
	return e
}

// batch returns the next entries. It sets e.done at the end of the object.
func (e *etcdExport) batch() (items []Item, err error) {
	for start := e.in.InputOffset(); !e.done && e.in.InputOffset()-start <= maxObject; {
		e.limit.N = maxObject
		if e.inKvs && e.in.More() {
			var item Item
			item, err = e.entry()
			items = append(items, item)
		} else {
			err = e.advance()
		}
		if err != nil {
			return nil, err
		}
	}
	if len(items) > 0 && !e.hasValue {
		return nil, errors.New("no entry has a value, and loading would empty the keys: export without --keys-only")
	}
	return items, nil
}

// advance reads the next field of the object, or the start or end of its entries.
func (e *etcdExport) advance() error {
	token, err := e.in.Token()
	var more bool
	switch token {
	case nil: // after an error
	case json.Delim(']'):
		e.inKvs = false
	case json.Delim('}'):
		e.done = true
	case "kvs":
		token, err = e.in.Token()
		if err == nil && token != nil && token != json.Delim('[') {
			err = errors.New("kvs is not an array")
		}
		e.inKvs = token != nil
	case "more":
		err = e.in.Decode(&more)
		if more {
			return errors.New("etcdctl printed only some of the keys: leave out --limit")
		}
	default:
		err = e.in.Decode(new(json.RawMessage))
	}
	return etcdError(err)
}

func (e *etcdExport) entry() (Item, error) {
	var kv struct {
		Key, Value []byte
		Lease      json.RawMessage // a string with etcdctl --hex
	}
	if err := e.in.Decode(&kv); err != nil {
		return Item{}, etcdError(err)
	}
	if len(kv.Lease) > 0 && string(kv.Lease) != "0" {
		return Item{}, fmt.Errorf("%q has a lease, but the file has no expiry time: "+
			"remove the \"lease\" fields to store such keys without a TTL", kv.Key)
	}
	item := Item{Key: kv.Key, Value: kv.Value}
	e.hasValue = e.hasValue || len(kv.Value) > 0
	return item, checkItem(item)
}

func etcdError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("the etcd export is truncated, or has an entry longer than %d MiB", maxObject>>20)
	}
	return fmt.Errorf("it looks like the output of etcdctl, whose keys and values are base64: %w", err)
}
