package redis_test

import (
	"io"
	"strings"
	"testing"

	"golang.org/x/crypto/bcrypt"

	"dht/nodes/access"
	"dht/nodes/feed"
	"dht/nodes/nodetest"
	"dht/nodes/redis/redistest"
)

// changingUser is a cluster with the users admin and alice, who begins as a writer of "l" and "a".
type changingUser struct {
	t     *testing.T
	addr  string
	hash  string
	users *access.Users
}

func withChangingUser(t *testing.T) *changingUser {
	t.Parallel()
	u := &changingUser{t: t, users: access.NewUsers(nil)}
	u.rehash()
	u.set(access.Writer, "l", "a")

	bus := &fakeBus{listeners: map[*busEndpoint]func(channel, message []byte){},
		watch: map[*busEndpoint]*feed.Follower{}}
	bus.copies = 1
	c := nodetest.NewCluster(t, nodetest.Three(1, 1))
	c.Notify = bus.notify
	s := serveEach(t, c, redistest.Options{Meet: true}, func(o *redistest.Options) {
		o.Channels = &busEndpoint{bus}
		o.Users = nil
		if o.Proposer.Node.Name == "linux" {
			o.Users = u.users
		}
	})
	u.addr = s.addr("linux")
	return u
}

func (u *changingUser) rehash() {
	hash, err := bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost)
	if err != nil {
		u.t.Fatal(err)
	}
	u.hash = string(hash)
}

func (u *changingUser) set(role access.Role, keys ...string) {
	alice := access.Account{Name: "alice", Role: role, Keys: keys, Hash: u.hash}
	u.users.Replace(append(logins(u.hash, access.Admin), alice))
}

// login returns a connection of user that has sent commands.
func (u *changingUser) login(user string, commands ...string) *rawClient {
	u.t.Helper()
	v := connect(u.t, u.addr)
	for _, command := range append([]string{"HELLO 3 AUTH " + user + " secret"}, commands...) {
		if got := v.do(command); strings.HasPrefix(got, "-") {
			u.t.Fatalf("%s: %s", command, got)
		}
	}
	return v
}

func (u *changingUser) wantClosed(v *rawClient) {
	u.t.Helper()
	if text, err := io.ReadAll(v.in); err != nil || len(text) > 0 {
		u.t.Errorf("got %q, %v; want a disconnect", text, err)
	}
}

func TestUserChange_ConnectionGoesOn(t *testing.T) {
	u := withChangingUser(t)
	v := u.login("alice", "SET l1 old")

	u.set(access.Writer, "l", "b")
	v.wantPipeline("SET l2 x => +OK", "SET b x => +OK", "GET a => -NOPERM")
	u.set(access.Reader, "l")
	v.wantPipeline("SET l2 x => -NOPERM", "EXISTS l1 => :1")
	u.set(access.Writer, "redis-app-alice/")
	v.wantPipeline("EXISTS l1 => :0", "SET l1 new => +OK")
	u.set(access.Writer)
	v.want("GET l1", "$3\r\nold\r\n")
}

func TestUserChange_NewHashClosesIdleConnections(t *testing.T) {
	u := withChangingUser(t)
	v := u.login("alice")
	u.rehash()
	u.set(access.Writer, "l", "a")
	u.wantClosed(v)
}

func TestUserChange_Transactions(t *testing.T) {
	u := withChangingUser(t)
	permitted := u.login("alice", "WATCH l1", "MULTI", "SET l1 x")
	denied := []*rawClient{
		u.login("alice", "MULTI", "SET l2 x", "GET a"),
		u.login("alice", "MULTI", "SET l2 x", "PUBLISH a x"),
		u.login("alice", "WATCH a", "MULTI", "SET l2 x"),
	}
	watching := u.login("alice", "WATCH a")
	unwatching := u.login("alice", "WATCH a")

	u.set(access.Writer, "l")
	permitted.want("EXEC", "*1\r\n+OK\r\n")
	for _, v := range denied {
		v.wantPipeline("EXEC => -EXECABORT", "EXISTS l2 => :0")
	}
	watching.wantPipeline("MULTI => +OK", "EXEC => -EXECABORT", "MULTI => +OK", "EXEC => *0")
	unwatching.wantPipeline("UNWATCH => +OK", "MULTI => +OK", "EXEC => *0")
}

func TestUserChange_AnotherSpace(t *testing.T) {
	u := withChangingUser(t)
	queued := u.login("alice", "MULTI", "SET l1 x")
	watching := u.login("alice", "WATCH l1")
	caching := u.login("alice", "CLIENT TRACKING ON", "GET l1")

	u.set(access.Writer, "redis-app-alice/", "l")
	queued.wantPipeline("EXEC => -EXECABORT")
	watching.wantPipeline("MULTI => +OK", "EXEC => -EXECABORT")
	u.wantClosed(caching)
}

func TestUserChange_EmptiesTheClientsCache(t *testing.T) {
	u := withChangingUser(t)
	v := u.login("alice", "CLIENT TRACKING ON", "GET l1")

	u.set(access.Writer, "l2")
	if got := v.reply(); got != ">2\r\n$10\r\ninvalidate\r\n_\r\n" {
		t.Fatalf("got %q, want an invalidation of all keys", got)
	}
	v.want("GET l2", "_\r\n")
	u.login("admin", "SET l1 x", "SET l2 x")
	if got := v.reply(); !strings.Contains(got, "l2") {
		t.Errorf("got %q, want an invalidation of l2, and none of the lost key", got)
	}
}

func TestUserChange_ClosesSubscribers(t *testing.T) {
	u := withChangingUser(t)
	subscribers := []*rawClient{
		u.login("alice", "SUBSCRIBE a"),
		u.login("alice", "CLIENT TRACKING ON BCAST PREFIX a"),
		u.login("admin", "CLIENT TRACKING ON", "AUTH alice secret", "SUBSCRIBE a"),
	}

	u.set(access.Writer, "l")
	for _, v := range subscribers {
		u.wantClosed(v)
	}
}

// Rights that return do not bring back the commands that were refused, nor a watch that was interrupted.
func TestUserChange_RevivesNoTransaction(t *testing.T) {
	u := withChangingUser(t)
	refused := u.login("alice", "MULTI", "SET l1 x")
	refused.wantPipeline("SET b x => -NOPERM")
	watching := u.login("alice", "WATCH a")

	u.set(access.Writer, "l")
	watching.wantPipeline("PING => +PONG")
	u.set(access.Writer, "l", "a", "b")
	refused.wantPipeline("EXEC => -EXECABORT")
	watching.wantPipeline("MULTI => +OK", "EXEC => -EXECABORT")
}

// A command that arrives just after the removal must not run with the old rights.
func TestUserChange_NoCommandAfterARemoval(t *testing.T) {
	u := withChangingUser(t)
	admin, v := u.login("admin"), u.login("alice")
	u.users.Replace(logins(u.hash, access.Admin))
	_, _ = io.WriteString(v, "SET l1 x\r\n") // the connection may be closed already
	_, _ = io.ReadAll(v.in)
	admin.want("EXISTS l1", ":0\r\n")
}
