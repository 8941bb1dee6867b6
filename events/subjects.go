package events

import (
	"cmp"
	"crypto/rand"
	"strings"
)

// Subjects forms every NATS subject of one cluster; nothing else formats one.
// Keys never appear in a subject: a subject over 4 KB closes a connection, and
// a key may hold any bytes.
type Subjects struct {
	prefix string // of all subjects
	own    string // of what is asked and heard: prefix, but for a user who has subjects of his own
}

// DefaultPrefix is the first token of every subject unless the cluster file
// says otherwise.
const DefaultPrefix = "dht"

// NewSubjects returns the subjects below prefix, or below [DefaultPrefix] when
// prefix is empty.
func NewSubjects(prefix string) Subjects {
	if prefix == "" {
		prefix = DefaultPrefix
	}
	return Subjects{prefix, prefix}
}

// Of are the subjects of a user who may use only some keys: no NATS server looks into messages, so nodes
// have to know who asks. What is asked and heard there is the same. "*" stands for all such users.
func (s Subjects) Of(user string) Subjects {
	s.own = s.prefix + ".user." + user
	return s
}

// UserOf is the user to whom a subject belongs, see [Subjects.Of]; empty where it is everybody's.
func (s Subjects) UserOf(subject string) string {
	rest, found := strings.CutPrefix(subject, s.prefix+".user.")
	if !found {
		return ""
	}
	user, _, _ := strings.Cut(rest, ".")
	return user
}

// Broadcast is where op is asked of every node: "dht.put".
func (s Subjects) Broadcast(op Op) string { return s.own + "." + string(op) }

// Any is the subject on which one node of a queue group completes op, and sends one reply: "dht.any.put". op is one of
// [AnyOps].
func (s Subjects) Any(op Op) string { return s.own + ".any." + string(op) }

// AnyOps returns the operations that have a subject [Subjects.Any].
func AnyOps() []Op { return []Op{OpPut, OpGet, OpDelete, OpUpdate} }

// Node is where op is asked of one node: "dht.node.linux.put".
func (s Subjects) Node(name string, op Op) string {
	return s.own + ".node." + name + "." + string(op)
}

// Peer is where op is asked of one node by others: "dht.peer.linux.accept".
func (s Subjects) Peer(name string, op Op) string {
	return s.prefix + ".peer." + name + "." + string(op)
}

// Event is where node name publishes what happens to it: "dht.event.linux.put".
func (s Subjects) Event(name string, t EventType) string {
	return s.own + ".event." + name + "." + string(t)
}

// Events matches every event of every node.
func (s Subjects) Events() string { return s.own + ".event.>" }

// Beat is where node name says that it is up: "dht.beat.linux".
func (s Subjects) Beat(name string) string { return s.prefix + ".beat." + name }

// Beats matches the beats of every node.
func (s Subjects) Beats() string { return s.Beat("*") }

// Journal is where node name writes its records, where they live in a JetStream stream:
// "dht.journal.linux.records".
func (s Subjects) Journal(name string) string { return s.prefix + ".journal." + name + ".records" }

// JournalOwner is where the stream says whose it is: "dht.journal.linux.owner".
func (s Subjects) JournalOwner(name string) string { return s.prefix + ".journal." + name + ".owner" }

// All matches everything that belongs to the cluster.
func (s Subjects) All() string { return s.prefix + ".>" }

// PrefixOf is the prefix of the cluster to which a subject belongs.
func PrefixOf(subject string) string {
	prefix, _, _ := strings.Cut(subject, ".")
	return prefix
}

// Own reports whether subject belongs to the cluster.
func (s Subjects) Own(subject string) bool {
	return len(subject) > len(s.prefix) && subject[len(s.prefix)] == '.' && subject[:len(s.prefix)] == s.prefix
}

// Op says which operation a request's subject asks for, and of which node
// ("" for the broadcast). ok is false for a subject that is no request.
func (s Subjects) Op(subject string) (node string, op Op, ok bool) {
	rest, found := strings.CutPrefix(subject, s.own+".")
	if !found {
		return "", "", false
	}
	if addressed, isNode := strings.CutPrefix(rest, "node."); isNode {
		node, rest, found = strings.Cut(addressed, ".")
		if !found {
			return "", "", false
		}
	}
	op = Op(rest)
	return node, op, op.valid()
}

// NewInbox is where answers are wanted, below prefix or "_INBOX": a subject that
// nobody can guess. Those of NATS libraries count on from one that was seen.
func NewInbox(prefix string) string { return cmp.Or(prefix, "_INBOX") + "." + rand.Text() }

// Violation is what a NATS server does not permit.
type Violation struct {
	Subject   string
	Subscribe bool // rather than to publish
}

// ReadViolation reads the words in which a NATS server refuses something.
func ReadViolation(text string) (v Violation) {
	v.Subscribe = strings.Contains(text, "for Subscription to ")
	if _, rest, found := strings.Cut(text, ` "`); found {
		v.Subject, _, _ = strings.Cut(rest, `"`)
	}
	return v
}

func (v Violation) String() string {
	if v.Subscribe {
		return "subscribe to " + v.Subject
	}
	return "publish to " + v.Subject
}
