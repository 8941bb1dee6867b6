package client

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"time"
	"unicode/utf8"
)

// What other stores export has its keys and values plain to see, or in base64.

// consulExport is an element of what consul kv export prints, or /v1/kv/?recurse answers.
func consulExport(raw []byte) ([]Item, error) {
	var in struct {
		Key   string
		Flags uint64
		Value []byte
	}
	if err := json.Unmarshal(raw, &in); err != nil {
		return nil, fmt.Errorf("it has flags as an export of Consul, whose values are base64: %w", err)
	}
	item := Item{Key: []byte(in.Key), Value: in.Value}
	return []Item{item}, checkItem(item)
}

// redisDump is a line of redis-dump. Its databases may have one key each.
func (p *itemParser) redisDump(raw []byte) ([]Item, error) {
	in := struct {
		DB    json.Number
		Key   string
		TTL   int64 // seconds, as Redis's TTL command returns them
		Type  string
		Value json.RawMessage
		Size  *int
	}{TTL: noTTL, Value: json.RawMessage("null")}
	if err := json.Unmarshal(raw, &in); err != nil {
		return nil, fmt.Errorf("it has db and type as a line of redis-dump, and is none: %w", err)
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
		return nil, fmt.Errorf("%q is of database %s, and the keys before of %s: export one database at a time",
			in.Key, in.DB, p.redisDB)
	case in.Type != "string":
		return nil, fmt.Errorf("%q is a %s of Redis, and dht stores strings only: remove the other types from the file",
			in.Key, in.Type)
	case in.TTL > int64(math.MaxInt64/time.Second):
		return nil, fmt.Errorf("the ttl of %q is too large", in.Key)
	}
	text, err := field{"value", in.Value}.text()
	if err != nil {
		return nil, err
	}
	item := Item{Key: []byte(in.Key), Value: []byte(text)}
	if in.Size != nil {
		if item.Value, err = redisDumpValue(item.Value, *in.Size); err != nil {
			return nil, fmt.Errorf("the value of %q %w", in.Key, err)
		}
	}
	if in.TTL >= 0 {
		item.setTTL(time.Duration(in.TTL) * time.Second)
	}
	return []Item{item}, checkItem(item)
}

// What Redis's TTL command returns for a key without a TTL, and for one that does not exist.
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
