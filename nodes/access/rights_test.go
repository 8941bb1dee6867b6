package access_test

import (
	"errors"
	"reflect"
	"slices"
	"testing"

	"dht/events"
	"dht/nodes/access"
)

// limited returns a user who may use only the keys under alice/.
func limited(role access.Role) *access.User {
	return &access.User{Name: "alice", Role: role, Keys: []string{"alice/"}}
}

func unlimited(role access.Role) *access.User { return &access.User{Name: "bob", Role: role} }

func errorOf[T any](_ T, err error) error { return err }

// Each front end calls only one of these checks, so each must enforce the role and the prefixes by itself.
func TestUser_EveryCheckRefuses(t *testing.T) {
	reader, monitor, alice := unlimited(access.Reader), unlimited(access.Monitor), limited(access.Writer)
	own := events.Request{Key: []byte("alice/k")}
	raw := events.Request{Key: own.Key, Raw: true}
	step := events.Request{Key: own.Key, Update: events.UpdateStep}
	foreign := events.AppendRequests(nil, events.Request{Key: []byte("bob/k")})

	for what, err := range map[string]error{
		"a reader writes a key":             reader.MayUse(events.OpPut, own.Key),
		"a reader writes a batch":           reader.Check(events.OpPut, []events.Request{own}),
		"a monitor lists":                   errorOf(monitor.MayList(nil)),
		"a monitor counts":                  monitor.MayCount(),
		"a monitor's get is relayed":        errorOf(monitor.CheckMessage(events.OpGet, foreign)),
		"a reader acts as a monitor":        reader.Require(access.Monitor, "it"),
		"a limited admin acts as a monitor": limited(access.Admin).Require(access.Monitor, "it"),
		"alice counts all keys":             alice.MayCount(),
		"alice's foreign get is relayed":    errorOf(alice.CheckMessage(events.OpGet, foreign)),
		"alice stores a raw record":         alice.Check(events.OpUpdate, []events.Request{raw}),
		"alice sends a transaction":         alice.Check(events.OpUpdate, []events.Request{step}),
	} {
		if !errors.Is(err, events.ErrPermission) {
			t.Errorf("%s: got %v, want ErrPermission", what, err)
		}
	}

	for _, role := range []access.Role{access.Monitor, access.Admin, access.Node} {
		if err := unlimited(role).Require(access.Monitor, "it"); err != nil {
			t.Errorf("%s acts as a monitor: %v", role.WithArticle(), err)
		}
	}
}

func TestUser_CheckMessage_RelaysOnlyWhatItHasChecked(t *testing.T) {
	alice := limited(access.Writer)
	if _, err := alice.CheckMessage(events.OpGet, []byte("no request")); err == nil {
		t.Error("a message that cannot be checked is relayed")
	}

	message, err := alice.CheckMessage(events.OpKeys, events.AppendRequests(nil, events.Request{Prefix: []byte("a")}))
	if err != nil {
		t.Fatal(err)
	}
	if reqs, err := events.DecodeRequestsOf(events.OpKeys, message); err != nil || string(reqs[0].Prefix) != "alice/" {
		t.Errorf("the relayed listing is %s, %v; want one of alice/", message, err)
	}
}

func TestUser_Redact(t *testing.T) {
	refusals := []events.RefusalCount{{User: "alice", Key: "bob/secret"}, {User: "bob", Key: "bob/k"}}
	answer, err := events.EncodeInfo(events.Info{
		Cluster:        events.Cluster{Name: "home", Copies: 1},
		Node:           "mac",
		Keys:           1,
		Misplaced:      1,
		Bytes:          1,
		TombstoneBytes: 1,
		Refusals:       refusals,
	})
	if err != nil {
		t.Fatal(err)
	}

	info, err := events.DecodeInfo(limited(access.Reader).Redact(events.OpInfo, answer))
	if err != nil || info.Keys != 0 || info.Misplaced != 0 || info.Bytes != 0 || info.TombstoneBytes != 0 {
		t.Errorf("alice sees the size of all users' data: %+v, %v", info, err)
	}
	if want := []events.RefusalCount{{User: "alice"}}; !reflect.DeepEqual(info.Refusals, want) {
		t.Errorf("alice sees the refusals %+v, want only her own, without the key", info.Refusals)
	}
	if got := unlimited(access.Admin).VisibleRefusals(refusals); !reflect.DeepEqual(got, refusals) {
		t.Errorf("an admin sees the refusals %+v, want all", got)
	}
}

// The NATS server enforces these lists, and no node checks a request on a subject without a user's name.
func TestUser_Subjects(t *testing.T) {
	s := events.NewSubjects("dht")
	reader, writer, monitor := unlimited(access.Reader), unlimited(access.Writer), unlimited(access.Monitor)
	alice := limited(access.Writer)

	for _, tt := range []struct {
		subject            string
		publish, subscribe []*access.User
	}{
		{s.Broadcast(events.OpGet), []*access.User{reader, writer}, nil},
		{s.Broadcast(events.OpPut), []*access.User{writer}, nil},
		{s.Node("*", events.OpPut), []*access.User{writer}, nil},
		{s.Any(events.OpPut), []*access.User{writer}, nil},
		{s.Of("alice").Broadcast(events.OpPut), []*access.User{alice}, nil},
		{s.Channels(), []*access.User{writer}, []*access.User{reader, writer}},
		{s.Events(), nil, []*access.User{reader, writer, monitor}},
		{s.Any(events.OpCommit), []*access.User{writer}, nil},
		{s.AnyAt("*", events.OpCommit), []*access.User{writer}, nil},
		{s.AnyAt("*", events.OpGet), []*access.User{reader, writer}, nil},
		{s.Of("alice").AnyAt("*", events.OpPut), []*access.User{alice}, nil},
		{">", nil, nil},
	} {
		for _, user := range []*access.User{reader, writer, monitor, alice} {
			publish, subscribe := user.Subjects(s, nil)
			if got := slices.Contains(publish, tt.subject); got != slices.Contains(tt.publish, user) {
				t.Errorf("%+v may publish on %s: %t", user, tt.subject, got)
			}
			if got := slices.Contains(subscribe, tt.subject); got != slices.Contains(tt.subscribe, user) {
				t.Errorf("%+v may subscribe to %s: %t", user, tt.subject, got)
			}
		}
	}
}

func TestUser_OwnSubjects(t *testing.T) {
	for _, tt := range []struct {
		user access.User
		owns bool
	}{
		{access.User{Name: "shop", Role: access.Writer}, true},
		{access.User{Name: "shop", Role: access.Writer, Keys: []string{"shop/"}}, true},
		{access.User{Name: "shop", Role: access.Admin}, true},
		{access.User{Name: "shop", Role: access.Reader}, false},
		{access.User{Name: "shop", Role: access.Monitor}, false},
		{access.User{Name: "home", Role: access.Admin}, false}, // the cluster's prefix
	} {
		publish, subscribe := tt.user.Subjects(events.NewSubjects("home"), nil)
		own := tt.user.Name + ".>"
		rights := []bool{
			slices.Contains(publish, own),
			slices.Contains(subscribe, own),
			slices.Contains(publish, access.Inbox(tt.user.Name)+".>"),
		}
		if slices.Contains(rights, !tt.owns) {
			t.Errorf("%+v may publish, subscribe and reply: %v, want %v", tt.user, rights, tt.owns)
		}
	}
}

func TestUsers_SharingNamesOnlyThoseWhoMayUseTheKey(t *testing.T) {
	users := access.NewUsers([]access.Account{{User: *limited(access.Reader)}, {User: *unlimited(access.Reader)}})
	for key, want := range map[string][]string{"alice/k": {"alice"}, "bob/k": nil} {
		if got := users.Sharing([]byte(key)); !slices.Equal(got, want) {
			t.Errorf("the changes of %s go to %q, want %q", key, got, want)
		}
	}
}

func TestUser_Check_RefusesInnerRequests(t *testing.T) {
	hidden := []events.Request{{Key: []byte("alice/a"), Route: events.RouteInner}}
	if err := limited(access.Writer).Check(events.OpPut, hidden); !errors.Is(err, events.ErrPermission) {
		t.Errorf("a put that monitors would not show: got %v, want it refused", err)
	}
}

// The node that gets a relayed commit trusts its sender, and no longer knows the user.
func TestUser_CheckMessage_ChecksTheEntriesOfACommit(t *testing.T) {
	for entry, want := range map[string]error{
		`{"key":"alice/b","update":"delete"}`:            nil,
		`{"key":"bob/b","update":"delete"}`:              events.ErrPermission,
		`{"key":"bob/b","update":"check","if":"absent"}`: events.ErrPermission,
		`{"update":"delete"}`:                            events.ErrPermission,
		`no entry`:                                       events.ErrBadRequest,
	} {
		commit := events.Request{Key: []byte("alice/a"), Update: events.UpdateCommit, Outcome: true, Value: []byte(entry)}
		_, err := limited(access.Writer).CheckMessage(events.OpUpdate, events.AppendRequests(nil, commit))
		if !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", entry, err, want)
		}
	}
}

func TestSubjects_OnlyAFullAdminWatchesServices(t *testing.T) {
	all := []access.Account{{Name: "shop", Role: access.Writer}}
	for _, tt := range []struct {
		user access.User
		want bool
	}{
		{access.User{Name: "u", Role: access.Admin}, true},
		{access.User{Name: "u", Role: access.Admin, Keys: []string{"u/"}}, false},
		{access.User{Name: "u", Role: access.Writer}, false},
	} {
		_, subscribe := tt.user.Subjects(events.NewSubjects(""), all)
		if slices.Contains(subscribe, "shop.>") != tt.want || slices.Contains(subscribe, "dht.serve.>") != tt.want {
			t.Errorf("%+v may subscribe to %v", tt.user, subscribe)
		}
	}
}
