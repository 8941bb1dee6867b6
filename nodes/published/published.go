// Package published counts the Redis pub/sub messages of a node, so that the other nodes can tell whether they have
// missed one, and which application it was for.
//
// A node numbers all its messages, and also those of each application. A message carries both of its numbers, and a
// heartbeat the latest of each. Package bus compares them, and reports a [Loss].
package published

import (
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	"dht/nodes/database"
)

// App identifies an application by a hash of its channels' prefix. The channels without such a prefix count as one more
// application. A hash has a fixed size, and does not show the name to the other applications, which can read
// heartbeats.
type App string

// AnyApp stands for all applications. It counts the messages of those that exceed [MaxApps].
const AnyApp App = "*"

// MaxApps is how many applications a process counts separately. It bounds the size of a heartbeat, because a client
// without an application can publish under any prefix.
const MaxApps = 64

// AppOf returns the application that has the given prefix.
func AppOf(space database.Space) App {
	hash := fnv.New32a()
	hash.Write([]byte(space))
	return App(fmt.Sprintf("%08x", hash.Sum32()))
}

// Counts holds a number of messages for each application.
type Counts map[App]uint64

// String returns the counts in the form of [events.Beat.PublishedByApp].
func (c Counts) String() string {
	var entries []string
	for _, app := range slices.Sorted(maps.Keys(c)) {
		entries = append(entries, fmt.Sprintf("%s=%d", app, c[app]))
	}
	return strings.Join(entries, " ")
}

// ParseCounts is the inverse of [Counts.String]. It returns nil if text is empty or invalid.
func ParseCounts(text string) (c Counts) {
	const maxAppBytes = 8
	for entry := range strings.FieldsSeq(text) {
		app, digits, _ := strings.Cut(entry, "=")
		count, err := strconv.ParseUint(digits, 10, 64)
		if err != nil || len(app) > maxAppBytes || len(c) > MaxApps {
			return nil
		}

		if c == nil {
			c = Counts{}
		}
		c[App(strings.Clone(app))] = count
	}
	return c
}

// Counter numbers the messages of one process. The zero value is ready for use, and safe for concurrent use.
type Counter struct {
	mu    sync.Mutex // guards the fields below
	total uint64
	byApp Counts
}

// Add counts a message. It returns the message's number among all, and its number within its application, encoded as
// [Counts] with one entry.
func (c *Counter) Add(channel []byte) (total uint64, byApp string) {
	app := AppOf(database.SpaceOf(channel))

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byApp == nil {
		c.byApp = Counts{}
	}
	if c.byApp[app] == 0 && len(c.byApp) >= MaxApps {
		app = AnyApp
	}

	c.total++
	c.byApp[app]++
	return c.total, string(app) + "=" + strconv.FormatUint(c.byApp[app], 10)
}

// Load returns the number of all messages, and the encoded [Counts] of the same moment.
func (c *Counter) Load() (total uint64, byApp string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.total, c.byApp.String()
}

// Loss reports that a node may have missed published messages.
type Loss struct {
	Why string

	// Away says what trouble the node itself had shortly before it noticed the loss. It is empty if there was none, so
	// that the loss is another machine's fault.
	Away string

	// Apps are the applications that are known to have missed a message. Another Loss may name more of them, once the
	// publisher's next heartbeat has arrived.
	Apps []App
}

// Concerns reports whether a lost message may be for a client with the given prefix. A client without a prefix can
// subscribe to the channels of all applications.
func (l Loss) Concerns(space database.Space) bool {
	return space == "" || slices.Contains(l.Apps, AnyApp) || slices.Contains(l.Apps, AppOf(space))
}
