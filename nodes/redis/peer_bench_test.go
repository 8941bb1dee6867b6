package redis_test

import (
	"net"
	"testing"

	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/redis/redistest"
	"dht/nodes/tcp/mux"
)

// BenchmarkPeer is what carries requests to a peer, at 64 callers of one connection.
// .ci/go-clients compares it with rueidis.
//
//	go test ./nodes/redis -run '^$' -bench Peer -count 5
func BenchmarkPeer(b *testing.B) {
	c := nodetest.NewCluster(b, nodetest.Three(1, 1))
	s := serve(b, c, redistest.Options{})
	message := events.AppendRequests(nil, events.Request{Key: []byte("l1"), Value: make([]byte, 100)})
	if _, err := s.Ask(b.Context(), "linux", events.OpPut, message); err != nil {
		b.Fatal(err)
	}
	get := events.AppendRequests(nil, events.Request{Key: []byte("l1")})
	conn, err := net.Dial("tcp", s.addr("linux"))
	if err != nil {
		b.Fatal(err)
	}
	if _, err := (mux.Hello{Cluster: c.Map.Name(), To: "linux", Numbered: true}).Greet(conn); err != nil {
		b.Fatal(err)
	}
	benchConn(b, conn, get)
}

// benchConn sends gets of 64 callers over a connection that has said hello.
func benchConn(b *testing.B, conn net.Conn, get []byte) {
	b.Helper()
	asking := mux.New()
	done := make(chan error, 1)
	go func() { done <- asking.Run(conn, false) }()
	b.SetParallelism(32)
	b.ReportAllocs()
	b.ResetTimer()
	b.RunParallel(func(pb *testing.PB) {
		replies := make(replies, 1)
		for pb.Next() {
			if _, err := asking.Send(mux.Request{Op: events.OpGet, Message: get}, replies); err != nil {
				b.Error(err)
			} else if err := <-replies; err != nil {
				b.Error(err)
			}
		}
	})
	asking.Fail(net.ErrClosed)
	<-done
}

// replies holds the errors of what was asked.
type replies chan error

func (r replies) Receive(_ []byte, err error) { r <- err }
