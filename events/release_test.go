package events_test

import (
	"errors"
	"regexp"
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

// Without lock_expiries, nodes of protocol 1 would refuse this release.
func TestEncodeInfo_StatesProtocol(t *testing.T) {
	text := string(encodedInfo(t, time.Now()))
	for _, field := range []string{`"protocol":2`, `"lock_expiries":true`} {
		if !strings.Contains(text, field) {
			t.Errorf("the info lacks %s: %s", field, text)
		}
	}
}

func TestDecodeInfo_OldRelease(t *testing.T) {
	// stating returns an info that has the given fields in place of those that state the protocol.
	stating := func(fields string, started time.Time) []byte {
		own := regexp.MustCompile(`,"protocol":\d+,"lock_expiries":true`)
		return own.ReplaceAll(encodedInfo(t, started), []byte(fields))
	}

	now := time.Now()
	for name, tt := range map[string]struct {
		text []byte
		want error
	}{
		"this release":              {encodedInfo(t, now), nil},
		"only the number":           {stating(`,"protocol":1`, now), nil},
		"a later protocol":          {stating(`,"protocol":1000`, now), nil},
		"only lock_expiries":        {stating(`,"lock_expiries":true`, now), nil},
		"other flags beside it":     {stating(`,"recalls":true,"lock_expiries":true,"redis_revision":4`, now), nil},
		"neither":                   {stating("", now), events.ErrOldRelease},
		"only other flags":          {stating(`,"recalls":true,"redis_revision":4`, now), events.ErrOldRelease},
		"a short info with neither": {stating("", time.Time{}), nil},
	} {
		info, err := events.DecodeInfo(tt.text)
		if !errors.Is(err, tt.want) || info.Node != "mac" {
			t.Errorf("%s: got the info of %q and %v, want that of mac and %v", name, info.Node, err, tt.want)
		}
	}
}
