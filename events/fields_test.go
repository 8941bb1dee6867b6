package events_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"dht/events"
)

// An unknown or invalid field is rejected with an error that names it.
func TestDecodeRequests_ErrorNamesField(t *testing.T) {
	for head, field := range map[string]string{
		`{"key":"a","ttl":60}`:                               "ttl",
		`{"key":"a","nx":true}`:                              "nx",
		`{"key":"a","Key":"b"}`:                              "Key",
		`{"Key":"a"}`:                                        "Key",
		`{"key":"a","X-trace":"1"}`:                          "X-trace",
		`{"key":"a","x":1}`:                                  "x",
		`{"key":"a","":1}`:                                   "",
		`{"key":"a","to":7}`:                                 "to",
		`{"key":"a","to64":"AA=="}`:                          "to64",
		`{"key":"a","owner":1}`:                              "owner",
		`{"key":"a","status":"stored"}`:                      "status",
		`{"key":"a","expires":"soon"}`:                       "expires",
		`{"key":"a","expires":1.5}`:                          "expires",
		`{"key":"a","expires":1e3}`:                          "expires",
		`{"key":"a","expires":-1}`:                           "expires",
		`{"key":"a","expires":01}`:                           "expires",
		`{"key":"a","expires":true}`:                         "expires",
		`{"key":"a","expires":99999999999999999999}`:         "expires",
		`{"key":"a","until":1}`:                              "until",
		`{"key":"a","until":"soon"}`:                         "until",
		`{"key":"a","x-left":-1}`:                            "x-left",
		`{"key":"a","sent":-1}`:                              "sent",
		`{"key":"a","sent":"now"}`:                           "sent",
		`{"key":"a","limit":-1}`:                             "limit",
		`{"key":"a","version":7}`:                            "version",
		`{"key":"a","version":""}`:                           "version",
		`{"key":"a","level":"two"}`:                          "level",
		`{"key":"a","level":2}`:                              "level",
		`{"key":"a","map":1}`:                                "map",
		`{"key":"a","brief":1}`:                              "brief",
		`{"key":"a","brief":"true"}`:                         "brief",
		`{"key":"a","id":7}`:                                 "id",
		`{"key":"a","id":""}`:                                "id",
		`{"key":"a","id":"` + strings.Repeat("i", 65) + `"}`: "id",
		`{"key":7}`:                                          "key",
		`{"key64":"a"}`:                                      "key64",
		`{"key":"a","x-ttl-ms":60000}`:                       "x-ttl-ms",
		`{"key":"a","x-expiry":60000}`:                       "x-expiry",
		`{"key":"a","x-TTL":60000}`:                          "x-TTL",
		`{"key":"a","x-expires":60000}`:                      "x-expires",
		`{"key":"a","value":{"x":1}}`:                        "value",
		`{"key":"a","size":"1"}`:                             "size",
		`{"key":"a","size":1e1}`:                             "size",
		`{"key":"a","keep":0}`:                               "keep",
	} {
		reqs, err := events.DecodeRequests([]byte(head))
		if !errors.Is(err, events.ErrBadRequest) || !strings.Contains(err.Error(), fmt.Sprintf("field %q", field)) || reqs != nil || len(err.Error()) > 300 {
			t.Errorf("%.80s: got %v, want an error that names field %q", head, err, field)
		}
	}
	if reqs, err := events.DecodeRequests([]byte(`{"key":"a","deadline":-1}`)); err != nil || len(reqs) != 1 {
		t.Errorf("a negative deadline: got %v, want it ignored", err)
	}
	long := `{"` + strings.Repeat("n", 10_000) + `":1}`
	if _, err := events.DecodeRequests([]byte(long)); !errors.Is(err, events.ErrBadRequest) || len(err.Error()) > 300 {
		t.Errorf("a long field name: got %.400v, want a short ErrBadRequest", err)
	}
}

func TestDecodeRequests_RejectsDuplicateFields(t *testing.T) {
	for _, head := range []string{
		`"key":"a","key":"a"`, `"key":"a","key64":"YQ=="`, `"expires":1,"expires":1`, `"value":"v","value64":"dg=="`, `"size":0,"size":0`,
		`"version":"` + version.String() + `","version":"` + version.String() + `"`, `"id":"a","id":"b"`, `"limit":1,"limit":2`,
		`"if":"absent","if":"present"`, `"keep":true,"keep":true`, `"prefix":"a","prefix64":"YQ=="`, `"map":"1-0123456789abcdef","map":"1-0123456789abcdef"`,
	} {
		if _, err := events.DecodeRequests([]byte("{" + head + "}")); !errors.Is(err, events.ErrBadRequest) || !strings.Contains(err.Error(), "more than one") {
			t.Errorf("%s: got %v, want a duplicate field error", head, err)
		}
	}
	if _, err := events.DecodeRequests([]byte(`{"key":null,"key":"a","x-a":1,"x-a":2}`)); err != nil {
		t.Errorf("duplicate null and x- fields: got %v, want them ignored", err)
	}
}

// Each operation accepts only its own fields.
func TestDecodeRequestsOf(t *testing.T) {
	v := `"version":"` + version.String() + `"`
	common := `"map":"1-0123456789abcdef","deadline":1,"id":"r1","sent":1,"brief":true,"x-trace":{"a":[1]}`
	for _, tt := range []struct {
		op       events.Op
		head     string
		rejected string // the field named in the error; empty if the request is valid
	}{
		{events.OpPut, `"key":"a","value":"v","expires":1,"level":"all",` + v + "," + common, ""},
		{events.OpPut, `"key":"a","value":"v","to":"mac","quiet":true`, ""},
		{events.OpGet, `"key":"a","quiet":true`, "quiet"},
		{events.OpGet, `"key":"a","until":"` + version.String() + `"`, "until"},
		{events.OpAccept, `"key":"a","until":"` + version.String() + `"`, "until"},
		{events.OpPut, `"key":"a","limit":1`, "limit"},
		{events.OpPut, `"key":"a","after":"b"`, "after"},
		{events.OpPut, `"key":"a","prefix":"b"`, "prefix"},
		{events.OpPut, `"key":"a","update":"set"`, "update"},
		{events.OpPut, `"key":"a","if":"absent"`, "if"},
		{events.OpPut, `"key":"a","keep":false`, "keep"},
		{events.OpPut, `"key":"a","value":"v","limit":null,"if":null`, ""},
		{events.OpGet, `"key":"a","level":"one",` + common, ""},
		{events.OpGet, `"key":"a","size":0`, ""},
		{events.OpPut, `"key":"a","update":"read","head":true,"limit":9`, ""},
		{events.OpDelete, `"key":"a","update":"read"`, ""},
		{events.OpPut, `"key":"a","update":"read","value":"v"`, "value"},
		{events.OpPut, `"key":"a","head":true`, "head"},
		{events.OpGet, `"key":"a","value":""`, "value"},
		{events.OpGet, `"key":"a","expires":1`, "expires"},
		{events.OpGet, `"key":"a",` + v, "version"},
		{events.OpGet, `"key":"a","old":true`, "old"},
		{events.OpDelete, `"key":"a",` + v + "," + common, ""},
		{events.OpDelete, `"key":"a",` + v, "version"},
		{events.OpPut, `"key":"a","value":"v",` + v, "version"},
		{events.OpDelete, `"key":"a","value":null`, ""},
		{events.OpDelete, `"key":"a","expires":1`, "expires"},
		{events.OpDelete, `"key":"a","value64":""`, "value"},
		{events.OpKeys, `"prefix":"a","after":"b","limit":1,` + common, ""},
		{events.OpKeys, `"key":"a"`, "key"},
		{events.OpKeys, `"level":"all"`, "level"},
		{events.OpInfo, common, ""},
		{events.OpInfo, `"verbose":true`, "verbose"},
		{events.OpInfo, `"limit":1`, "limit"},
		{events.OpWatch, `"limit":1`, ""},
		{events.OpWatch, `"key":"a"`, "key"},
		{events.OpUpdate, `"key":"a","update":"set","value":"v","if":"absent","old":true,"expires":1,"settled":true,` + common, ""},
		{events.OpUpdate, `"key":"a","update":"set","value":"v","keep":true`, ""},
		{events.OpUpdate, `"key":"a","update":"set","keep":true,"expires":1`, "expires"},
		{events.OpUpdate, `"key":"a","update":"set",` + v, "version"},
		{events.OpUpdate, `"key":"a","update":"set","other":"b"`, "other"},
		{events.OpUpdate, `"key":"a","update":"add","value":"1"`, ""},
		{events.OpUpdate, `"key":"a","update":"add","value":"1","expires":1`, "expires"},
		{events.OpUpdate, `"key":"a","update":"add","value":"1","old":true`, "old"},
		{events.OpUpdate, `"key":"a","update":"append","value":"1","keep":true`, "keep"},
		{events.OpUpdate, `"key":"a","update":"touch","expires":1000000000000,"if":"later"`, ""},
		{events.OpUpdate, `"key":"a","update":"touch","value":"v"`, "value"},
		{events.OpUpdate, `"key":"a","update":"delete","expires":1`, "expires"},
		{events.OpUpdate, `"key":"a","update":"rename","other":"b","if":"present"`, ""},
		{events.OpUpdate, `"key":"a","update":"rename","other":"b","to":"linux"`, ""},
		{events.OpPrepare, `"key":"a","head":true,` + v, ""},
		{events.OpPrepare, `"key":"a","value":"b"`, "value"},
		{events.OpAccept, `"key":"a","value":"b","expires":1,"deleted":false,` + v, ""},
		{events.OpAccept, `"key":"a","level":"all"`, "level"},
		{events.OpRecords, `"after":"a","upto":"b","to":"linux",` + v, ""},
		{events.OpDigest, `"after":"a","upto":"b","value64":"AA=="`, ""},
		{events.OpPut, `"key":"a","deleted":true`, "deleted"},
		{events.OpUpdate, `"key":"a","update":"adopt","value":"v","expires":1,` + v, ""},
		{events.OpUpdate, `"key":"a","update":"adopt","if":"absent",` + v, "if"},
		{events.OpUpdate, `"update":"set","limit":1`, "limit"},
	} {
		reqs, err := events.DecodeRequestsOf(tt.op, []byte("{"+tt.head+"}"))
		switch {
		case tt.rejected == "" && (err != nil || len(reqs) != 1):
			t.Errorf("%s {%s}: %v", tt.op, tt.head, err)
		case tt.rejected != "" && (!errors.Is(err, events.ErrBadRequest) ||
			!strings.Contains(err.Error(), fmt.Sprintf("field %q", tt.rejected))):
			t.Errorf("%s {%s}: got %v, want field %q rejected", tt.op, tt.head, err, tt.rejected)
		}
	}
	second := "{\"key\":\"a\",\"size\":0}\n{\"key\":\"b\",\"prefix\":\"c\"}"
	if reqs, err := events.DecodeRequestsOf(events.OpGet, []byte(second)); err == nil || reqs != nil {
		t.Errorf("got %+v, want an error for the invalid second entry", reqs)
	}
}

// ListedSize is a tight upper bound on the encoded size of a listed key.
func TestListedSize(t *testing.T) {
	for _, key := range []string{"k", strings.Repeat("\x01", events.MaxKey), strings.Repeat("\n\"\\\t", 256), strings.Repeat("é", 512),
		strings.Repeat("\xff", events.MaxKey), "\x7f\u2028</", strings.Repeat("a", events.MaxKey)} {
		a := events.Answer{Key: []byte(key), Version: version, Expires: 1<<63 - 1, Bytes: events.MaxValue}
		written := len(events.AppendAnswers(nil, a, events.Answer{})) - len(events.AppendAnswers(nil, events.Answer{}))
		if bound := events.ListedSize([]byte(key)); written > bound || bound > written+32 {
			t.Errorf("%.10q takes %d bytes, its bound is %d", key, written, bound)
		}
	}
}

// Every kind of write carries Until, and so does a read that is ordered among writes.
func TestRequest_UntilRoundTrip(t *testing.T) {
	until := events.LastAt(version.Time())
	for op, updates := range map[events.Op][]events.Update{
		events.OpPut:    {"", events.UpdateRead},
		events.OpDelete: {"", events.UpdateRead},
		events.OpUpdate: {events.UpdateSet, events.UpdateAdd, events.UpdateDelete, events.UpdateRead},
	} {
		for _, update := range updates {
			message := events.AppendRequests(nil, events.Request{Key: []byte("a"), Update: update, Until: until})
			if got, err := events.DecodeRequestsOf(op, message); err != nil || got[0].Until != until {
				t.Errorf("%s %s is decoded as %+v, %v", op, message, got, err)
			}
		}
	}
}

func TestEvent_RequestIDRoundTrip(t *testing.T) {
	for _, id := range []string{"r1", "\xff"} {
		e := events.Event{Type: events.EventAnswer, Request: []byte(id)}.From("three", "linux", version)
		if got, err := events.DecodeEvent(e.AppendTo(nil)); err != nil || string(got.Request) != id {
			t.Errorf("round trip of request ID %q = %q, %v", id, got.Request, err)
		}
	}
}

// Neither an error reply nor a JetStream acknowledgement is mistaken for a node's info.
func TestDecodeInfo_RejectsOtherMessages(t *testing.T) {
	for _, message := range []string{"", "{}", `{"stream":"S","seq":1}`, `{"node":"linux","status":"error","code":"bad-request"}`, `{"cluster":{"name":"three"}}`} {
		if info, err := events.DecodeInfo([]byte(message)); !errors.Is(err, events.ErrBadRequest) {
			t.Errorf("DecodeInfo(%s) = %+v, %v; want ErrBadRequest", message, info, err)
		}
	}
}

func TestSubjects_Own(t *testing.T) {
	s := events.NewSubjects("dht")
	for subject, want := range map[string]bool{"dht.put": true, "dht.": true, "dht.node.linux.keys": true, "dht": false, "dhtx.put": false, "_INBOX.dht.put": false, "": false} {
		if s.Own(subject) != want {
			t.Errorf("Own(%q) = %v, want the opposite", subject, !want)
		}
	}
}

func TestRequest_ExpiredRoundTrip(t *testing.T) {
	message := events.AppendRequests(nil, events.Request{Key: []byte("a"), Expired: version})
	if got, err := events.DecodeRequestsOf(events.OpAccept, message); err != nil || got[0].Expired != version {
		t.Errorf("%s: got %+v, %v", message, got, err)
	}
}

func TestDecodeRequestsOf_NeedsAValue(t *testing.T) {
	own := string(events.AppendRequests(nil, events.Request{Key: []byte("a")}))
	for _, tt := range []struct {
		op       events.Op
		message  string
		accepted bool
	}{
		{events.OpPut, `{"key":"a"}`, false},
		{events.OpPut, `{"key":"a"}` + "\n", false},
		{events.OpPut, `{"key":"a","size":1}` + "\nv" + `{"key":"b"}`, false},
		{events.OpUpdate, `{"key":"a","update":"set"}`, false},
		{events.OpPut, `{"key":"a","value":null}`, false},
		{events.OpPut, `{"key":"a","value":null}` + "\n" + `{"key":"b","value":"v"}`, false},
		{events.OpCommit, `{"key":"a","update":"set","value":null}`, false},
		{events.OpPut, `{"key":"a","value":null,"value64":"YQ=="}`, true},
		{events.OpPut, `{"key":"a","value":""}`, true},
		{events.OpPut, `{"key":"a","value64":""}`, true},
		{events.OpPut, `{"key":"a","size":0}`, true},
		{events.OpPut, `{"key":"a"}` + "\nv", true},
		{events.OpPut, `{"key":"a","map":"1-72799e2793c6f02d"}`, true},
		{events.OpPut, `{"key":"a","update":"read"}`, true},
		{events.OpPut, own, true},
		{events.OpUpdate, `{"key":"a","update":"delete"}`, true},
		{events.OpDelete, `{"key":"a"}`, true},
	} {
		_, err := events.DecodeRequestsOf(tt.op, []byte(tt.message))
		isRefused := errors.Is(err, events.ErrBadRequest) && strings.Contains(err.Error(), "has no value")
		if (err == nil) != tt.accepted || isRefused == tt.accepted {
			t.Errorf("%s %q: got %v, want accepted = %v", tt.op, tt.message, err, tt.accepted)
		}
	}
}

// Each line of a message is an entry, unless it is the value of the one before.
func TestDecodeRequestsOf_Entries(t *testing.T) {
	for _, tt := range []struct {
		op            events.Op
		message, want string
	}{
		{events.OpDelete, `{"key":"a"}|{"key":"b"}`, "a= b="},
		{events.OpGet, `{"key":"a"}|{"key":"b"}|`, "a= b="},
		{events.OpUpdate, `{"key":"a","update":"delete"}|{"key":"b","update":"set"}|v`, "a= b=v"},
		{events.OpCommit, `{"key":"a","update":"delete","value":null}|{"key":"b","update":"set","value":"v"}`, "a= b=v"},
		{events.OpCommit, `|    {"key":"a","update":"set","value":"v"}|    `, "a=v"},
		{events.OpCommit, `{"key":"a","update":"add"}|{"key":"b","update":"delete"}`, "a= b="},
		{events.OpUpdate, `{"key":"a","update":"delete","size":0}|{"key":"b","update":"delete"}`, "a= b="},
		{events.OpCommit, `{"key":"a","update":"set","size":1}|v|{"key":"b","update":"delete"}`, "a=v b="},
		{events.OpPut, `{"key":"a","size":1}|v|`, "a=v"},
		{events.OpPut, `{"key":"a"}|v `, "a=v "},
	} {
		reqs, err := events.DecodeRequestsOf(tt.op, []byte(strings.ReplaceAll(tt.message, "|", "\n")))
		var got []string
		for _, r := range reqs {
			got = append(got, string(r.Key)+"="+string(r.Value))
		}
		if err != nil || strings.Join(got, " ") != tt.want {
			t.Errorf("%s %s: got %q, %v; want %q", tt.op, tt.message, got, err, tt.want)
		}
	}
}

func TestCheckExpires(t *testing.T) {
	for expires, want := range map[int64]string{
		0:             "",
		1:             "looks like a duration",
		60_000:        "looks like a duration",
		1_800_000_000: "write 1800000000000",
		1e11:          "",
	} {
		err := events.CheckExpires(expires)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("CheckExpires(%d) = %v, want %q", expires, err, want)
		}
	}
}

func TestDecodeRequestsOf_UnitOfExpires(t *testing.T) {
	for expires, isValid := range map[string]bool{
		"1800000000":          false,
		"1800000000000":       true,
		"1800000000000000":    false,
		"9007199254740991":    true, // JavaScript's largest integer, for "never"
		"1800000000000000000": false,
	} {
		_, err := events.DecodeRequestsOf(events.OpPut, []byte(`{"key":"a","value":"v","expires":`+expires+`}`))
		if (err == nil) != isValid {
			t.Errorf("expires = %s: got %v, want valid = %t", expires, err, isValid)
		}
	}
}
