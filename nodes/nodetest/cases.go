package nodetest

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"dht/events"
	"dht/nodes/placement"
)

// These are cases of the suite that [Test] runs. Each gets a [probe] on a new cluster of [Three], where the first
// letter of a key selects its first owner: l for linux, m for mac, and any other for android.

func putGetDelete(p *probe) {
	for _, key := range []string{"l1", "m1", "a1"} {
		p.want(events.OpGet, request(key), "", events.ErrNotFound)
		p.put(key, "one")
		p.get(key, "one")
		p.put(key, "two")
		p.get(key, "two")
		p.want(events.OpDelete, request(key), events.StatusDeleted, "")
		p.want(events.OpGet, request(key), "", events.ErrNotFound)
		p.want(events.OpDelete, request(key), events.StatusAbsent, "")
	}
}

func notTheOwner(p *probe) {
	p.put("l1", "one")
	p.want(events.OpDelete, request("l1"), events.StatusDeleted, "")
	a := p.one("linux", events.OpPut, request("m1"), events.StatusNotStored, "")
	if a.Reason != `does not begin with "l"` || !slices.Equal(a.Owners, []string{"mac"}) || a.Owner != 0 {
		p.Errorf("linux answered %+v, want its reason and the owner mac", a)
	}
	p.one("linux", events.OpGet, request("l1"), events.StatusDeleted, "")
	p.one("linux", events.OpGet, request("l2"), events.StatusAbsent, "")
	p.update("linux", events.Request{Key: []byte("m1"), Update: events.UpdateDelete}, events.StatusNotStored, "")
	if got := listed(p.send("android", events.OpKeys, events.Request{})); got != "" {
		p.Errorf("android lists %s, want nothing", got)
	}
}

func anyBytes(p *probe) {
	for _, key := range []string{"\x00", "\xff\xfe", "l\r\n$3\r\n", `m"\` + "\n", strings.Repeat("\x80", events.MaxKey), "l ", "*"} {
		for _, value := range []string{"", "\x00", "\r\n", "{}\n", strings.Repeat("\xff", 100_000)} {
			p.put(key, value)
			p.get(key, value)
		}
	}
}

func limits(p *probe) {
	p.put("l"+strings.Repeat("k", events.MaxKey-1), "v")
	p.one("linux", events.OpPut, request("l"+strings.Repeat("k", events.MaxKey)), events.StatusError, events.ErrBadRequest)
	p.one("linux", events.OpPut, request(""), events.StatusError, events.ErrBadRequest)
	large := events.Request{Key: []byte("l"), Value: bytes.Repeat([]byte("v"), events.MaxValue)}
	p.one("linux", events.OpPut, large, events.StatusStored, "")
	got := p.one("linux", events.OpGet, p.coordinated("l"), events.StatusFound, "")
	if len(got.Value) != events.MaxValue {
		p.Errorf("got %d bytes, want MaxValue", len(got.Value))
	}
	large.Value = append(large.Value, 'v')
	p.one("linux", events.OpPut, large, events.StatusError, events.ErrTooLarge)
}

// versions checks that the owner assigns a write's version, even if a sender that names its map supplies one.
func versions(p *probe) {
	var last events.Version
	mapID := p.cluster.Map.ID()
	for _, off := range []time.Duration{time.Hour, 0, -time.Hour, 50 * 365 * 24 * time.Hour} {
		write := events.Request{Key: []byte("l1"), Value: []byte(off.String()), Version: p.versionAt(off),
			Map: mapID}
		a := p.one("linux", events.OpPut, write, events.StatusStored, "")
		if a.Version == write.Version || a.Version.Compare(last) <= 0 || a.Version.Time().After(p.cluster.Now()) {
			p.Errorf("a write with a version %v ahead is stored as %s; want a current version after %s",
				off, a.Version, last)
		}
		last = a.Version
		p.get("l1", string(write.Value))
	}
	p.one("linux", events.OpDelete, events.Request{Key: []byte("l1"), Version: p.versionAt(-time.Hour), Map: mapID},
		events.StatusDeleted, "")
	p.want(events.OpGet, request("l1"), "", events.ErrNotFound)
}

func expiry(p *probe) {
	at := p.cluster.Now().Add(time.Minute).UnixMilli()
	p.want(events.OpPut, events.Request{Key: []byte("m1"), Value: []byte("v"), Expires: at}, events.StatusStored, "")
	if a := p.one("mac", events.OpGet, p.coordinated("m1"), events.StatusFound, ""); a.Expires != at {
		p.Errorf("expires %d, want %d", a.Expires, at)
	}
	p.cluster.Advance(time.Minute)
	p.one("mac", events.OpGet, p.coordinated("m1"), events.StatusDeleted, "")
	p.want(events.OpDelete, request("m1"), events.StatusAbsent, "")
	p.one("mac", events.OpPut, events.Request{Key: []byte("m1"), Expires: -1}, events.StatusError, events.ErrBadRequest)
}

// deadlineAndMap checks that a deadline on the sender's wall clock is ignored, and that a wrong map ID is rejected.
func deadlineAndMap(p *probe) {
	for _, deadline := range []int64{1, p.cluster.Now().Add(time.Minute).UnixMilli(), -7_425_375_391_950} {
		put := fmt.Appendf(nil, `{"key":"a1","value":"v","deadline":%d}`, deadline)
		reply, err := p.path.Ask(p.Context(), "android", events.OpPut, put)
		if err != nil || !strings.Contains(string(reply), `"stored"`) {
			p.Errorf("put with deadline %d: got %q, %v; want stored", deadline, reply, err)
		}
	}
	r := request("a1")
	r.Map = p.cluster.Map.ID()
	p.one("android", events.OpPut, r, events.StatusStored, "")
	r.Map.Hash++
	p.one("android", events.OpPut, r, events.StatusStaleMap, events.ErrStaleMap)
}

func severalEntries(p *probe) {
	var puts, gets []events.Request
	for i := range 50 {
		key := []byte(fmt.Sprintf("l%d", i))
		puts = append(puts, events.Request{Key: key, Value: key})
		gets = append(gets, p.coordinated(string(key)))
	}
	// Entry 7 has another first owner, and must not affect the rest.
	puts[7].Key = []byte("m")
	gets[7].Key = []byte("m")
	for i, a := range p.send("linux", events.OpPut, puts...) {
		stored := a.Status == events.StatusStored
		wantStored := i != 7
		if stored != wantStored {
			p.Errorf("entry %d is %s", i, a.Status)
		}
	}
	answers := p.send("linux", events.OpGet, gets...)
	if len(answers) != len(gets) {
		p.Fatalf("%d answers to %d entries", len(answers), len(gets))
	}
	for i, a := range answers {
		if i != 7 && string(a.Value) != string(puts[i].Value) {
			p.Errorf("entry %d holds %q", i, a.Value)
		}
	}
}

func listing(p *probe) {
	everywhere := func(op events.Op, key, value string, status events.Status) {
		p.want(op, events.Request{Key: []byte(key), Value: []byte(value), Level: events.LevelAll}, status, "")
	}
	for i := range 5 {
		everywhere(events.OpPut, fmt.Sprintf("l%d", i), strings.Repeat("x", i), events.StatusStored)
		everywhere(events.OpPut, fmt.Sprintf("m%d", i), "", events.StatusStored)
	}
	everywhere(events.OpDelete, "l2", "", events.StatusDeleted)

	page := p.send("linux", events.OpKeys, events.Request{Prefix: []byte("l"), Limit: 3})
	if got := listed(page); got != "l0:0 l1:1 l3:3 more" {
		p.Errorf("first page = %s, want l0:0 l1:1 l3:3 more", got)
	}

	page = p.send("linux", events.OpKeys, events.Request{Prefix: []byte("l"), After: []byte("l3")})
	if got := listed(page); got != "l4:4" {
		p.Errorf("second page = %s, want l4:4", got)
	}

	page = p.send("linux", events.OpKeys, events.Request{Prefix: []byte("l"), Scan: events.ScanPlace([]byte("l1"))})
	if got := listed(page); !strings.HasPrefix(got, "l1:1") {
		p.Errorf("scan from l1 = %s, want l1 first", got)
	}

	// With Head, the node returns only the number of its keys, in the field Bytes. linux has at least the four
	// remaining keys that begin with l.
	page = p.send("linux", events.OpKeys, events.Request{Head: true})
	if got := page[len(page)-1].Bytes; len(page) != 1 || got < 4 {
		p.Errorf("got a count of %d keys in %d answers, want at least 4 in one", got, len(page))
	}
}

// listed formats a page of keys as "KEY:SIZE KEY:SIZE", followed by "more" if the listing goes on.
func listed(answers []events.Answer) string {
	var words []string
	for _, a := range answers {
		switch {
		case len(a.Key) > 0:
			words = append(words, fmt.Sprintf("%s:%d", a.Key, a.Bytes))
		case a.More:
			words = append(words, "more")
		}
	}
	return strings.Join(words, " ")
}

func garbage(p *probe) {
	for _, message := range []string{"hello", `{"key":`, `{"key":"a","size":-1}`, `{"key":"a","size":10}` + "\nshort", "\x00\xff", `{"key":"a"}x`} {
		reply, err := p.path.Ask(p.Context(), "linux", events.OpPut, []byte(message))
		if err != nil {
			p.Fatalf("%q: %v", message, err)
		}
		answers, err := events.DecodeAnswers(reply)
		if err != nil || len(answers) != 1 || answers[0].Code != events.ErrBadRequest || answers[0].Node != "linux" {
			p.Errorf("%q: got %q, %v; want bad-request", message, reply, err)
		}
	}
}

// unsupportedFields checks that a request with an unsupported field has no effect, and that the error names the field.
func unsupportedFields(p *probe) {
	p.put("l1", "stays")
	for message, field := range map[string]string{
		`put {"key":"l1","value":"v","ttl":60}`:                                             "ttl",
		`put {"key":"l1","value":"v","nx":true}`:                                            "nx",
		`put {"key":"l1","value":"v","Expires":1}`:                                          "Expires",
		`put {"key":"l1","value":"v","limit":1}`:                                            "limit",
		`put {"key":"l1","value":"v","if":"absent"}`:                                        "if",
		`put {"key":"l1","value":"v","expires":"soon"}`:                                     "expires",
		`put {"key":"l1","value":"v","expires":-1}`:                                         "expires",
		`put {"key":"l1","value":"v","to":"windows"}`:                                       "to",
		`put {"key":"l1","size":1}` + "\nv" + `{"key":"l2","nx":true}`:                      "nx",
		`get {"key":"l1","expires":1}`:                                                      "expires",
		`delete {"key":"l1","if":"present"}`:                                                "if",
		`keys {"key":"l1"}`:                                                                 "key",
		`info {"verbose":true}`:                                                             "verbose",
		`update {"key":"l1","update":"set","value":"v","xx":true}`:                          "xx",
		`update {"key":"l1","update":"touch","value":"v","expires":1}`:                      "value",
		`update {"key":"l1","update":"delete","version":"` + p.versionAt(0).String() + `"}`: "version",
	} {
		op, message, _ := strings.Cut(message, " ")
		reply, err := p.path.Ask(p.Context(), "linux", events.Op(op), []byte(message))
		if err != nil {
			p.Fatalf("%s %s: %v", op, message, err)
		}
		answers, err := events.DecodeAnswers(reply)
		if err != nil || len(answers) != 1 || answers[0].Code != events.ErrBadRequest || !strings.Contains(answers[0].Error, fmt.Sprintf("field %q", field)) {
			p.Errorf("%s %s: got %q, %v; want bad-request that names the field", op, message, reply, err)
		}
	}

	p.get("l1", "stays")
	p.want(events.OpGet, request("l2"), "", events.ErrNotFound)

	// These fields are accepted: one that begins with x-, which is the sender's own; an unsupported one that is null,
	// which counts as absent; and id and brief, which a put supports.
	own := []byte(`{"key":"l1","value":"new","x-trace":{"a":[1]},"limit":null,"id":"r1","brief":true}`)
	reply, err := p.path.Ask(p.Context(), "linux", events.OpPut, own)
	if err != nil || !strings.Contains(string(reply), `"stored"`) {
		p.Errorf("put with x- fields: got %q, %v; want stored", reply, err)
	}
	p.get("l1", "new")
}

// clocks checks that a record with a version in the future is accepted, and that later writes supersede it. A version
// thousands of years ahead is rejected, and does not advance the node's clock.
func clocks(p *probe) {
	last, err := events.ParseVersion([]byte("ffffffff-ffff-7fff-bfff-ffffffffffff"))
	if err != nil {
		p.Fatal(err)
	}
	install := events.Request{Key: []byte("l1"), Value: []byte("x"), Version: last, Update: events.UpdateInstall}
	p.one("linux", events.OpUpdate, install, events.StatusError, events.ErrClockAhead)
	p.put("l2", "2")
	if a := p.one("linux", events.OpGet, request("l2"), events.StatusFound, ""); a.Version.Time().After(p.cluster.Now()) {
		p.Errorf("after %s a write got version %s, want one at the current time", last, a.Version)
	}
	install.Version = p.versionAt(50 * 365 * 24 * time.Hour)
	p.one("linux", events.OpUpdate, install, events.StatusStored, "")
	for _, key := range []string{"l1", "l2"} {
		p.put(key, "new")
	}

	// Restart the nodes, at one copy. The new values must still be current, although the nodes' clocks start afresh.
	p.change(Three(1, 1))
	p.get("l1", "new")
	p.get("l2", "new")
}

// newerMap checks that a node refuses reads and writes once it knows of a newer map that it cannot adopt, here because
// the map leaves some keys without an owner.
func newerMap(p *probe) {
	p.put("l1", "one")
	p.put("m1", "two")

	info := p.cluster.Nodes["mac"].Info()
	info.Cluster.Epoch++
	info.Cluster.Nodes[2].Rule = `prefix "a"`
	m, err := placement.Parse(info.Cluster)
	if err != nil {
		p.Fatal(err)
	}
	info.Map = m.ID()
	p.cluster.Nodes["linux"].AdoptNewerMap(info)

	for name, want := range map[string]error{"linux": events.ErrStaleMap, "mac": nil} {
		if err := p.cluster.Nodes[name].Ready(); !errors.Is(err, want) {
			p.Errorf("%s: unexpected Ready() = %v", name, err)
		}
	}

	for _, key := range []string{"l1", "l2"} {
		p.one("linux", events.OpGet, request(key), events.StatusStaleMap, events.ErrStaleMap)
		p.one("linux", events.OpPut, request(key), events.StatusStaleMap, events.ErrStaleMap)
		for _, op := range []events.Op{events.OpGet, events.OpPut, events.OpDelete} {
			p.want(op, request(key), "", events.ErrStaleMap)
		}
	}
	p.get("m1", "two")
	if got := listed(p.send("linux", events.OpKeys, events.Request{})); got != "l1:3" {
		p.Errorf("linux lists %s, want l1:3", got)
	}
}
