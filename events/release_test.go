package events_test

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"

	"dht/events"
)

func encodedInfo(t *testing.T, started time.Time) []byte {
	t.Helper()
	cluster := events.Cluster{Name: "home", Copies: 1}
	text, err := events.EncodeInfo(events.Info{Node: "mac", Cluster: cluster, Started: started})
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// Without one of these fields, the last release would use a protocol that this one lacks.
func TestEncodeInfo_HasCapabilities(t *testing.T) {
	text := string(encodedInfo(t, time.Now()))
	for _, field := range []string{
		`"outcomes":true`, `"reports_routes":true`, `"intents":true,"authors":true`, `"knows_hash_tags":true`,
		`"confines":true`, `"recalls":true`, `"lock_expiries":true`, `"redis_revision":4`,
		`"history":{"supported":true,"authors":true}`,
	} {
		if !strings.Contains(text, field) {
			t.Errorf("the info lacks %s: %s", field, text)
		}
	}
}

func TestDecodeInfo_OldRelease(t *testing.T) {
	withoutFlag := func(text []byte) []byte { return bytes.Replace(text, []byte(`"lock_expiries":true,`), nil, 1) }
	for name, tt := range map[string]struct {
		text []byte
		want error
	}{
		"this release":                     {encodedInfo(t, time.Now()), nil},
		"a release without the last flag":  {withoutFlag(encodedInfo(t, time.Now())), events.ErrOldRelease},
		"a short info of the last release": {withoutFlag(encodedInfo(t, time.Time{})), nil},
	} {
		info, err := events.DecodeInfo(tt.text)
		if !errors.Is(err, tt.want) || info.Node != "mac" {
			t.Errorf("%s: got the info of %q and %v, want that of mac and %v", name, info.Node, err, tt.want)
		}
	}
}
