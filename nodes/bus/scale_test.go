package bus_test

import (
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/nodes/bus"
	"dht/nodes/placement"
)

// BenchmarkScale compares a put that is broadcast to n nodes with one addressed to the key's only owner. It reports the
// number of answers and the total CPU time of the in-memory nodes, the NATS server and the client.
//
//	go test ./nodes/bus -run '^$' -bench Scale
func BenchmarkScale(b *testing.B) {
	subjects := events.NewSubjects("")
	for _, n := range []int{3, 10, 30} {
		b.Run(fmt.Sprint("nodes=", n), func(b *testing.B) {
			conn, m := crowd(b, n)
			b.Run("addressed", func(b *testing.B) {
				puts(b, conn, 1, func(key []byte) string {
					return subjects.Node(m.NodeName(m.Owners(key, nil)[0]), events.OpPut)
				})
			})
			b.Run("broadcast", func(b *testing.B) {
				puts(b, conn, n, func([]byte) string { return subjects.Broadcast(events.OpPut) })
			})
		})
	}
}

// crowd serves n nodes on one bus. It returns once they have discovered each other, that is, when there has been no
// info query for a while.
func crowd(b *testing.B, n int) (conn *nats.Conn, m *placement.Map) {
	c := events.Cluster{Name: "crowd", Epoch: 1, Copies: 1}
	for i := range n {
		c.Nodes = append(c.Nodes, events.Member{Name: fmt.Sprint("node", i), Rule: "otherwise"})
	}
	server, m := openBroker(b), mapOf(b, c)
	var servers []*bus.Server
	for _, name := range m.Names(nil) {
		s, _ := newServer(b, connect(b, server), m, name)
		servers = append(servers, s)
	}
	serveAll(b, servers...)
	conn = connect(b, server)
	queries, err := conn.SubscribeSync(events.NewSubjects("").Broadcast(events.OpInfo))
	for err == nil {
		_, err = queries.NextMsg(3 * time.Second)
	}
	if !errors.Is(err, nats.ErrTimeout) {
		b.Fatal(err)
	}
	if err := queries.Unsubscribe(); err != nil {
		b.Fatal(err)
	}
	return conn, m
}

// puts sends each put to the subject for its key, and waits for the given number of answers.
func puts(b *testing.B, conn *nats.Conn, answers int, subject func(key []byte) string) {
	self := process{PID: os.Getpid()}
	before, received := self.cpu(b), conn.Stats().InMsgs
	b.SetParallelism(16)
	b.RunParallel(func(pb *testing.PB) {
		inbox := conn.NewRespInbox()
		sub, err := conn.SubscribeSync(inbox)
		for i := 0; pb.Next() && err == nil; i++ {
			key := fmt.Appendf(nil, "key:%d", i)
			err = conn.PublishRequest(subject(key), inbox, fmt.Appendf(nil, `{"key":"%s","value":"hello"}`, key))
			for a := 0; a < answers && err == nil; a++ {
				_, err = sub.NextMsg(10 * time.Second)
			}
		}
		if err != nil {
			b.Error(err)
		}
	})
	b.ReportMetric((self.cpu(b)-before)/float64(b.N), "cpu-µs")
	b.ReportMetric(float64(conn.Stats().InMsgs-received)/float64(b.N), "answers")
}
