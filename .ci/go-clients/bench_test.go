package goclients

import (
	"net"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"dht/nodes/tcp/resp"
)

// BenchmarkPeer compares two clients for requests to a peer, with 64 callers on one connection: resp.Pipe, which nodes
// use, and rueidis.
//
//	go test -run '^$' -bench Peer -count 5
func BenchmarkPeer(b *testing.B) {
	addr, get := start(b).addr("linux"), `{"key":"l1"}`
	b.Run("pipe", func(b *testing.B) {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			b.Fatal(err)
		}
		pipe := resp.NewPipe()
		done := make(chan struct{})
		go func() { defer close(done); pipe.Run(conn) }()
		runParallel(b, func() (send func()) {
			replies := make(chan resp.Reply, 1)
			onReply := func(r resp.Reply, _ error) { replies <- r }
			return func() {
				pipe.Send(time.Now().Add(time.Minute), onReply, []byte("DHT"), []byte("get"), []byte(get))
				if r := <-replies; r.Kind != '$' {
					b.Errorf("%c%s", r.Kind, r.Text)
				}
			}
		})
		pipe.Fail(net.ErrClosed)
		<-done
	})
	b.Run("rueidis", func(b *testing.B) {
		client, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{addr}, DisableCache: true,
			ForceSingleClient: true, PipelineMultiplex: -1, AlwaysPipelining: true})
		if err != nil {
			b.Fatal(err)
		}
		defer client.Close()
		runParallel(b, func() (send func()) {
			return func() {
				cmd := client.B().Arbitrary("DHT", "get", get).Build()
				if _, err := client.Do(b.Context(), cmd).AsBytes(); err != nil {
					b.Error(err)
				}
			}
		})
	})
}

// runParallel sends requests from many goroutines. Each gets its own send function from newCaller.
func runParallel(b *testing.B, newCaller func() (send func())) {
	b.SetParallelism(32)
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		for send := newCaller(); pb.Next(); {
			send()
		}
	})
}
