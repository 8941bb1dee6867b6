package resp

import (
	"errors"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// roundTrip sends a request with a timeout of two seconds, and returns its reply.
func roundTrip(p *Pipe) (reply Reply, err error) {
	done := make(chan struct{})
	p.Send(time.Now().Add(2*time.Second), func(r Reply, e error) {
		reply, err = r, e
		close(done)
	}, []byte("GET"), []byte("k"))
	<-done
	return reply, err
}

// A reply that takes six seconds does not time out if a part of it arrives every half second. One that stops halfway
// does.
func TestPipe_SlowReplyDoesNotTimeOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		pipe := NewPipe()
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			pipe.Run(near)
		}()
		requests := make(chan struct{})
		go func() {
			defer close(requests)
			buf := make([]byte, 1024)
			for { // requests
				if _, err := far.Read(buf); err != nil {
					return
				}
				requests <- struct{}{}
			}
		}()
		go func() {
			<-requests
			_, _ = far.Write([]byte("$12\r\n"))
			for range 12 {
				time.Sleep(500 * time.Millisecond) // virtual time
				_, _ = far.Write([]byte("x"))
			}
			_, _ = far.Write([]byte("\r\n"))
			<-requests
			_, _ = far.Write([]byte("$12\r\nxxx"))
		}()
		begun := time.Now()
		if reply, err := roundTrip(pipe); err != nil || string(reply.Text) != strings.Repeat("x", 12) ||
			time.Since(begun) != 6*time.Second {
			t.Errorf("after %v: got %q, %v; want the whole reply after 6s", time.Since(begun), reply.Text, err)
		}
		begun = time.Now()
		if _, err := roundTrip(pipe); !errors.Is(err, ErrOverdue) || time.Since(begun) != 2*time.Second {
			t.Errorf("after %v: got %v, want ErrOverdue after 2s", time.Since(begun), err)
		}
		<-ended
		far.Close()
		<-requests
	})
}

func TestOverdue(t *testing.T) {
	until := time.Unix(1000, 0)
	for _, test := range []struct{ arrival, want time.Duration }{
		{-time.Hour, 0}, {-time.Second, 0}, {-time.Second / 2, time.Second / 2}, {10 * time.Second, 11 * time.Second}, {time.Hour, maxLate},
	} {
		if got := overdue(until, until.Add(test.arrival)); got.Sub(until) != test.want {
			t.Errorf("last bytes %v after the deadline: extended by %v, want %v", test.arrival, got.Sub(until),
				test.want)
		}
	}
}
