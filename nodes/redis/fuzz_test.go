package redis_test

import (
	"bytes"
	"io"
	"os"
	"testing"
	"time"

	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
	"dht/nodes/redis/redistest"
)

// FuzzServer sends arbitrary bytes to a node, which must reply or disconnect, and keep serving other clients.
func FuzzServer(f *testing.F) {
	script, err := os.ReadFile("testdata/commands.txt")
	if err != nil {
		f.Fatal(err)
	}
	for line := range bytes.Lines(script) {
		f.Add(append(bytes.TrimSpace(line), "\r\n"...))
	}
	f.Add([]byte("*3\r\n$3\r\nDHT\r\n$3\r\nput\r\n$23\r\n{\"key\":\"l1\",\"value\":1}\r\n"))
	f.Add([]byte("DHT update '{\"key\":\"l1\",\"update\":\"add\",\"value\":\"1\"}'\r\nDHT keys\r\nDHT info\r\nDHT NODE linux get '{}'\r\n"))
	c := nodetest.NewCluster(f, nodetest.Three(1, 1))
	listener := newInMemory()
	serveOn(f, listener, c.Nodes["linux"], redistest.Options{AllowFlush: true, Timeout: 100 * time.Millisecond})
	f.Fuzz(func(t *testing.T, in []byte) {
		exchange(t, listener, in)
		if got := exchange(t, listener, []byte("SET l1 v\r\nGET l1\r\nDEL l1\r\n")); string(got) != "+OK\r\n$1\r\nv\r\n:1\r\n" {
			t.Fatalf("after %q: got %q, want the replies to SET, GET and DEL", in, got)
		}
	})
}

// exchange sends in over a new connection and returns all replies before that to QUIT.
func exchange(t *testing.T, l *inMemory, in []byte) []byte {
	t.Helper()
	here, err := l.dial()
	if err != nil {
		t.Fatal(err)
	}
	defer here.Close()
	_ = here.SetDeadline(time.Now().Add(needs.Patience))
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, _ = here.Write(append(in, "\r\nQUIT\r\n"...))
		_, _ = here.Write(bytes.Repeat([]byte("\r\nQUIT\r\n"), 1000)) // completes any bulk string that in has begun
	}()
	var got []byte
	buf := make([]byte, 4<<10)
	for {
		n, err := here.Read(buf)
		got = append(got, buf[:n]...)
		if err == io.EOF || err != nil {
			break
		}
	}
	here.Close()
	<-done
	return bytes.TrimSuffix(got, []byte("+OK\r\n"))
}
