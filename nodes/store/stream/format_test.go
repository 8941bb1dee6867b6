package stream

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"dht/events"
)

// A stream in a newer format is refused with a one-line error, and is not modified.
func TestOpen_NewerFormat(t *testing.T) {
	o := options(t)
	j, h := open(t, o)
	h.Put("k", "v")
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	l := j.log
	ack, err := l.js.Publish(t.Context(), l.notes(), []byte(`{"format":99,"cluster":["three"]}`))
	if err != nil {
		t.Fatal(err)
	}
	_, err = Open(t.Context(), o)
	if !errors.Is(err, events.ErrWrongFolder) || !strings.Contains(err.Error(), "format 99") || strings.Contains(err.Error(), "\n") {
		t.Errorf("got %v, want ErrWrongFolder in one line that names format 99", err)
	}
	info, err := l.stream.Info(t.Context())
	if err != nil || info.State.LastSeq != ack.Sequence {
		t.Errorf("the last sequence is %d, %v; want it unchanged at %d", info.State.LastSeq, err, ack.Sequence)
	}
}

// TestOpen_ReleasedFormat opens streams that releases 0.3.0 to 0.15.0 have written.
func TestOpen_ReleasedFormat(t *testing.T) {
	const settings = `{"entries":[]}`
	t.Run("0.3.0", func(t *testing.T) { testReleasedFormat(t, "0a1b54d", "", nil) })
	t.Run("0.4.0", func(t *testing.T) { testReleasedFormat(t, "8b0147d", settings, nil) })
	t.Run("0.5.0 and 0.6.0", func(t *testing.T) {
		testReleasedFormat(t, "6a631e1", settings, map[string]string{
			"hash":               `{"$dht":"hash","value":{"name":"Ada","pic":"base64:/wA="}}`,
			"set":                `{"$dht":"set","value":["a","b"]}`,
			"zset":               `{"$dht":"zset","value":{"a":"1.5","b":"inf"}}`,
			"redis-db1/greeting": "one",
		})
	})
	t.Run("0.7.0", func(t *testing.T) {
		const staged = `{"key":"redis-app-wiki/0/from","version":"01a2c71e-e904-7000-af56-5371233ef8ad","size":6}
staged{"written":"01a2c71e-e904-7000-af56-5371233ef8ad","update":"delete","size":0}
{"x-by":"c:c0cb0c25@wiki","update":"set","size":2}
`
		testReleasedFormat(t, "8c97960", settings, map[string]string{
			"redis-app-wiki/0/greeting": "from the wiki",
			"redis-app-wiki/0/from":     staged + `90{"key":"redis-app-wiki/0/to"}`,
			"redis-app-wiki/0/to":       staged + "10",
		})
	})
	// This node was killed after a change of the map, which had moved "mac/key" to it and "forgotten" away.
	t.Run("0.8.0", func(t *testing.T) {
		const settings = `{"entries":{"node/linux":{"version":1798706775812,"value":{}},` +
			`"node/mac":{"version":1798706775813,"value":{}}},"imported_users":null}`
		o := options(t)
		o.Owner.Map = events.MapID{Epoch: 2, Hash: 0xf5cd5ecf6234273c}
		testReleasedFormatWith(t, o, "c59eaf7", settings, map[string]string{"mac/key": "x"})

		j, _ := open(t, o)
		origin := j.Origin()
		if got, want := origin.ID.String(), "01a2cb47-4702-7000-a0a8-8bb8138bb836"; got != want {
			t.Errorf("the store has the ID %s, want %s", got, want)
		}
		if got, want := origin.Peers["mac"].String(), "01a2cb47-4702-7000-b8d0-4c2d56fafcc3"; got != want {
			t.Errorf("the store of mac has the ID %s, want %s", got, want)
		}
	})
	// This node was killed too.
	t.Run("0.9.0 to 0.15.0", func(t *testing.T) {
		const settings = `{"entries":{"node/linux":{"version":1798761301043,"value":{"tcp":"127.0.0.1:21258"}}},` +
			`"imported_users":null}`
		o := options(t)
		o.Owner.Map = events.MapID{Epoch: 1, Hash: 0xbc70f6e58cbb3c60}
		values := map[string]string{"hash": `{"$dht":"hash","value":{"name":"Ada"}}`}
		testReleasedFormatWith(t, o, "2618eb2", settings, values)
	})
}

// testReleasedFormat checks the given values, and the records that all the streams have.
func testReleasedFormat(t *testing.T, release, settings string, values map[string]string) {
	testReleasedFormatWith(t, options(t), release, settings, values)
}

// testReleasedFormatWith is like testReleasedFormat, and opens the stream with o.
func testReleasedFormatWith(t *testing.T, o Options, release, settings string, values map[string]string) {
	restoreStream(t, o.Conn, "testdata/"+release+".jsonl")
	for range 2 { // the second time this version has written to it
		j, h := open(t, o)
		for key, want := range map[string]events.Record{
			"greeting": {Value: []byte(`hello "you"`)},
			"\xff\xfe": {Value: []byte{0, 1}},
			"until":    {Value: []byte("2100"), Expires: 4102444800000},
			"gone":     {Deleted: true},
		} {
			r, err := j.Get([]byte(key))
			if err != nil || !bytes.Equal(r.Value, want.Value) || r.Expires != want.Expires || r.Deleted != want.Deleted {
				t.Errorf("unexpected record for %q: %+v, %v", key, r, err)
			}
		}
		for key, want := range values {
			if r, err := j.Get([]byte(key)); err != nil || string(r.Value) != want {
				t.Errorf("%s is %q, %v; want %q", key, r.Value, err, want)
			}
		}
		h.WantUnknown("forgotten")
		if got := string(j.Settings()); got != settings {
			t.Errorf("the settings are %q, want %q", got, settings)
		}
		if err := j.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// restoreStream creates a stream from a file that holds its configuration and then its messages.
func restoreStream(t *testing.T, conn *nats.Conn, file string) {
	t.Helper()
	check := func(_ any, err error) {
		if err != nil {
			t.Fatalf("restore %s: %v", file, err)
		}
	}
	js, err := jetstream.New(conn)
	check(js, err)
	text, err := os.ReadFile(file)
	lines := json.NewDecoder(bytes.NewReader(text))
	var config jetstream.StreamConfig
	check(nil, errors.Join(err, lines.Decode(&config)))
	check(js.CreateStream(t.Context(), config))
	for lines.More() {
		var m struct {
			Subject, Data string
			Header        nats.Header
		}
		check(nil, lines.Decode(&m))
		check(js.PublishMsg(t.Context(), &nats.Msg{Subject: m.Subject, Header: m.Header, Data: []byte(m.Data)}))
	}
}
