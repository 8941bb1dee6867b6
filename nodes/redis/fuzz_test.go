package redis_test

import (
	"bufio"
	"bytes"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
	"dht/nodes/redis/redistest"
)

// inMemory is a listener whose connections are made by the test.
type inMemory chan net.Conn

func (l inMemory) Accept() (net.Conn, error) {
	conn, ok := <-l
	if !ok {
		return nil, net.ErrClosed
	}
	return conn, nil
}

func (l inMemory) Close() error   { close(l); return nil }
func (l inMemory) Addr() net.Addr { return &net.TCPAddr{} }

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
	listener := make(inMemory)
	serveOn(f, listener, c.Nodes["linux"], redistest.Options{AllowFlush: true, Timeout: 100 * time.Millisecond})
	f.Fuzz(func(t *testing.T, in []byte) {
		exchange(t, listener, in)
		if got := exchange(t, listener, []byte("SET l1 v\r\nGET l1\r\nDEL l1\r\n")); string(got) != "+OK\r\n$1\r\nv\r\n:1\r\n" {
			t.Fatalf("after %q: got %q, want the replies to SET, GET and DEL", in, got)
		}
	})
}

// serveInMemory serves linux without sockets or peers, so it works in virtual time.
func serveInMemory(t *testing.T, o redistest.Options) inMemory {
	l := make(inMemory)
	serveOn(t, l, nodetest.NewCluster(t, nodetest.Three(1, 1)).Nodes["linux"], o)
	return l
}

func (l inMemory) connect(t *testing.T) *rawClient {
	here, there := net.Pipe()
	t.Cleanup(func() { here.Close() })
	_ = here.SetDeadline(time.Now().Add(time.Minute))
	l <- there
	return &rawClient{t, here, bufio.NewReader(here)}
}

// exchange sends in over a new connection and returns all replies before that to QUIT.
func exchange(t *testing.T, l inMemory, in []byte) []byte {
	t.Helper()
	here, there := net.Pipe()
	defer here.Close()
	_ = here.SetDeadline(time.Now().Add(needs.Patience))
	l <- there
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
