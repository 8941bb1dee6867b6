package monitor_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"dht/client/monitor"
	"dht/events"
)

// The key k4 belongs first to mac.
func TestLine_Outcome(t *testing.T) {
	const tooFew = "too few answered"
	type answers = []string // NODE:STATUS
	broadcast := monitor.Sight{Subject: "dht.get", Op: events.OpGet, ID: []byte("1")}
	viaLinux := monitor.Sight{Subject: "dht.node.linux.get", Op: events.OpGet, Node: "linux", Outcome: true}
	toLinux := monitor.Sight{Subject: "dht.node.linux.get", Op: events.OpGet, Node: "linux", ID: []byte("1")}
	put := monitor.Sight{Subject: "dht.put", Op: events.OpPut, ID: []byte("1")}

	for _, c := range []struct {
		name    string
		copies  events.Copies
		request monitor.Sight
		answers answers
		want    string
	}{
		{"a bystander is down", 1, broadcast, answers{"linux:not-stored", "mac:found"}, "found"},
		{"the owner and a bystander are down", 1, broadcast, answers{"linux:not-stored"}, "silent mac did not answer"},
		{"a tombstone", 1, broadcast, answers{"mac:deleted"}, "absent"},
		{"a forwarded get hangs", 1, viaLinux, nil, "silent mac did not answer"},
		{"a forwarded get fails", 1, viaLinux, answers{"linux:error"}, "error " + tooFew},
		{"the target is silent", 1, toLinux, nil, "silent linux did not answer"},
		{"a majority", 3, broadcast, answers{"linux:found", "mac:corrupt", "android:found"}, "found"},
		{"no majority", 3, broadcast, answers{"linux:found"}, "silent mac and android did not answer"},
		{"owners differ", 3, viaLinux, answers{"linux:found", "mac:deleted"}, ""},
		{"a second copy is read", 3, viaLinux, answers{"linux:found", "android:found"}, "found"},
		{"one copy is read", 3, viaLinux, answers{"linux:found"}, ""},
		{"one copy is read, and the get fails", 3, viaLinux, answers{"linux:found", "linux:error"}, "error " + tooFew},
		{"one node is asked for its copy", 3, toLinux, answers{"linux:found"}, "found"},
		{"one independent owner has it", events.EveryMatch, broadcast, answers{"linux:absent", "mac:found"}, "found"},
		{"the coordinator has stored it", 3, put, answers{"linux:left", "mac:stored"}, "stored"},
	} {
		t.Run(c.name, func(t *testing.T) {
			subjects := events.NewSubjects("")
			everything, _ := monitor.NewFilter(subjects, "")
			var got []string
			correlator := monitor.NewCorrelator(everything, func(l monitor.Line) {
				got = append(got, strings.TrimSpace(fmt.Sprint(l.Outcome, " ", l.Cause)))
			})
			cluster := events.Cluster{Name: "three", Epoch: 1, Copies: c.copies, Nodes: []events.Member{
				{Name: "linux", Rule: "md5 % 2 == 0"},
				{Name: "mac", Rule: "sha1 % 3 == 0"},
				{Name: "android", Rule: "otherwise"},
			}}
			for _, n := range cluster.Nodes {
				correlator.Leased(events.Info{Node: n.Name, Cluster: cluster}, start.Add(-time.Second))
			}

			request := c.request
			request.Time = start
			request.Key = []byte("k4")
			correlator.Add(request)
			for i, a := range c.answers {
				node, status, _ := strings.Cut(a, ":")
				answer := events.Event{Type: events.EventAnswer, Node: node, Op: request.Op, Key: request.Key,
					Status: events.Status(status), Request: request.ID, Detail: tooFew}
				now := at(200 * i) // as when a slow owner is passed over
				correlator.Tick(now)
				correlator.Add(monitor.Sight{Time: now, Subject: subjects.Event(node, answer.Type), Event: answer})
			}
			correlator.Tick(at(1500))

			if len(got) != 1 || got[0] != c.want {
				t.Errorf("got %q, want one line with %q", got, c.want)
			}
		})
	}
}
