package needs

import (
	"net"
	"os"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"
)

// UserDialer opens connections that belong to the user with this ID.
type UserDialer int

// OtherUser returns a dialer for a user who is neither the test's nor root. It skips the test unless that runs as root.
func OtherUser(tb testing.TB) UserDialer {
	tb.Helper()
	const other = 65533
	if err := os.Chown(tb.TempDir(), other, other); err != nil { // root of a user namespace may fail too
		tb.Skip("only root can act as another user: ", err)
	}
	return other
}

// Dial connects to an IP address.
func (uid UserDialer) Dial(network, addr string) (conn net.Conn, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		defer unix.Setfsuid(os.Geteuid())

		// A socket belongs to the file system user of the thread that creates it.
		if err = unix.Setfsuid(int(uid)); err == nil {
			conn, err = net.Dial(network, addr)
		}
	}()
	<-done
	return conn, err
}
