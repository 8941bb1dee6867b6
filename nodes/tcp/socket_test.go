package tcp

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"testing"
	"time"
)

// sockets returns both ends of a TCP connection. The first is wrapped by wrapRawSocket.
func sockets(t *testing.T) (near, far net.Conn) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	far, err = net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { far.Close() })
	near, err = listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	near = wrapRawSocket(near)
	t.Cleanup(func() { near.Close() })
	return near, far
}

// More data than the socket buffers hold is sent in both directions at once. It arrives in order, followed by EOF.
func TestRawSocket_Echo(t *testing.T) {
	t.Parallel()
	near, far := sockets(t)
	sent := make([]byte, 20<<20)
	if _, err := rand.Read(sent); err != nil {
		t.Fatal(err)
	}
	var group sync.WaitGroup
	group.Go(func() {
		if n, err := io.Copy(near, struct{ io.Reader }{near}); err != nil || n != int64(len(sent)) {
			t.Errorf("echoed %d bytes, %v", n, err)
		}
		if n, err := near.Read(make([]byte, 1)); n != 0 || err != io.EOF {
			t.Errorf("read after the last byte: got %d bytes, %v; want EOF", n, err)
		}
	})
	group.Go(func() {
		if _, err := far.Write(sent); err != nil {
			t.Error(err)
		}
		if err := far.(*net.TCPConn).CloseWrite(); err != nil {
			t.Error(err)
		}
	})
	got := make([]byte, len(sent))
	if _, err := io.ReadFull(far, got); err != nil || !bytes.Equal(got, sent) {
		t.Errorf("the echo differs from the data sent: %v", err)
	}
	group.Wait()
}

// Concurrent writes are not interleaved.
func TestRawSocket_ConcurrentWrites(t *testing.T) {
	t.Parallel()
	const writers, size, times = 8, 100_000, 20
	near, far := sockets(t)
	var group sync.WaitGroup
	for w := range writers {
		group.Go(func() {
			for range times {
				if n, err := near.Write(bytes.Repeat([]byte{byte(w)}, size)); n != size || err != nil {
					t.Errorf("wrote %d bytes, %v", n, err)
				}
			}
		})
	}
	for range writers * times {
		message := make([]byte, size)
		if _, err := io.ReadFull(far, message); err != nil {
			t.Fatal(err)
		}
		if bytes.Count(message, message[:1]) != size {
			t.Fatal("two messages are interleaved")
		}
	}
	group.Wait()
}

// A deadline interrupts blocked calls, and fails calls that start after it.
func TestRawSocket_Deadlines(t *testing.T) {
	near, _ := sockets(t)
	for _, until := range []time.Time{time.Now().Add(20 * time.Millisecond), time.Unix(1, 0)} {
		if err := near.SetDeadline(until); err != nil {
			t.Fatal(err)
		}
		if n, err := near.Read(make([]byte, 1)); n != 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("read %d bytes, %v; want ErrDeadlineExceeded", n, err)
		}
		if n, err := near.Write(make([]byte, 64<<20)); n == 64<<20 || !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("wrote %d bytes, %v; want ErrDeadlineExceeded", n, err)
		}
	}
}

// Close interrupts reads at both ends.
func TestRawSocket_Close(t *testing.T) {
	near, far := sockets(t)
	read := make(chan error, 1)
	go func() {
		_, err := near.Read(make([]byte, 1))
		read <- err
	}()
	if err := near.Close(); err != nil {
		t.Fatal(err)
	}
	if err := <-read; !errors.Is(err, net.ErrClosed) {
		t.Errorf("read: got %v, want ErrClosed", err)
	}
	if _, err := near.Write([]byte("x")); !errors.Is(err, net.ErrClosed) {
		t.Errorf("write: got %v, want ErrClosed", err)
	}
	if _, err := far.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("read at the other end: got %v, want EOF", err)
	}
}

// Writing to a reset connection returns an error, and raises no signal.
func TestRawSocket_Reset(t *testing.T) {
	near, far := sockets(t)
	if err := far.(*net.TCPConn).SetLinger(0); err != nil {
		t.Fatal(err)
	}
	if err := far.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := near.Read(make([]byte, 1)); err == nil || err == io.EOF {
		t.Errorf("read: %v, want a reset connection", err)
	}
	if n, err := near.Write([]byte("x")); n != 0 || err == nil {
		t.Errorf("wrote %d bytes, %v; want an error", n, err)
	}
}

func TestClientLimit(t *testing.T) {
	for descriptors, want := range map[uint64]int{64: 32, 256: 128, 1024: 704, 20_000: 14_936, 1 << 40: 1 << 20, 10: 5} {
		if got := clientLimit(descriptors); got != want {
			t.Errorf("clientLimit(%d) = %d, want %d", descriptors, got, want)
		}
	}
}
