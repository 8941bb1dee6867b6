package bench

import (
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"
)

// A server that forbids CONFIG may well log its writes, so the description must not deny that.
func TestRedis_AboutWithoutConfig(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	defer serving.Wait()
	defer l.Close()
	serving.Go(func() {
		// The first connection sends INFO, and each later one CONFIG GET.
		for reply := "$0\r\n\r\n"; ; reply = "-ERR unknown command\r\n" {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			serving.Go(func() {
				defer conn.Close()
				_, _ = conn.Read(make([]byte, 1))
				_, _ = io.WriteString(conn, reply)
				_, _ = io.Copy(io.Discard, conn)
			})
		}
	})

	r, err := NewRedis(t.Context(), l.Addr().String(), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if about, err := r.About(t.Context()); err != nil || !strings.HasSuffix(about, "its settings are unknown") {
		t.Errorf("got %q, %v; want the settings to be unknown", about, err)
	}
}
