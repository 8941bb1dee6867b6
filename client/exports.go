package client

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"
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

// etcdRange is what etcdctl get --prefix -w json prints.
func etcdRange(raw []byte) (items []Item, err error) {
	var in struct {
		More bool
		Kvs  []struct {
			Key, Value []byte
			Lease      int64
		}
	}
	if err := json.Unmarshal(raw, &in); err != nil {
		return nil, fmt.Errorf("it looks like the output of etcdctl, whose keys and values are base64: %w", err)
	}
	if in.More {
		return nil, errors.New("etcdctl printed some of its keys only: leave out --limit")
	}
	for _, kv := range in.Kvs {
		item := Item{Key: kv.Key, Value: kv.Value}
		if kv.Lease != 0 {
			return nil, fmt.Errorf("%q ends with a lease, and the file does not say when: to keep such keys for ever, "+
				"jq -c 'del(.kvs[].lease)' FILE | dht load -", kv.Key)
		}
		if err := checkItem(item); err != nil {
			return nil, err
		}
		items = append(items, item)
	}
	return items, nil
}

// redisDump is a line of redis-dump. Its databases may have one key each.
func (p *itemParser) redisDump(raw []byte) ([]Item, error) {
	var in struct {
		DB    json.Number
		Key   string
		TTL   int64 // seconds; none if it is negative
		Type  string
		Value json.RawMessage
	}
	if err := json.Unmarshal(raw, &in); err != nil {
		return nil, fmt.Errorf("it has db and type as a line of redis-dump, and is none: %w", err)
	}
	if p.redisDB == "" {
		p.redisDB = in.DB.String()
	}
	switch {
	case in.DB.String() != p.redisDB:
		return nil, fmt.Errorf("%q is of database %s, and the keys before of %s: load one at a time, "+
			"jq -c 'select(.db==%[2]s)' FILE | dht load -", in.Key, in.DB, p.redisDB)
	case in.Type != "string":
		return nil, fmt.Errorf("%q is a %s of Redis, and only texts are kept here: "+
			`jq -c 'select(.type=="string")' FILE | dht load -`, in.Key, in.Type)
	}
	value := field{"value", in.Value}
	text, err := value.text()
	item := Item{Key: []byte(in.Key), Value: []byte(text)}
	if in.TTL >= 0 {
		item.ttl = time.Duration(in.TTL) * time.Second
		item.Expires = time.Now().Add(item.ttl).UnixMilli()
	}
	if err == nil {
		err = checkItem(item)
	}
	return []Item{item}, err
}
