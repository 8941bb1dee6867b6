package local

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// listenSocket listens on a Unix socket that the owner and the group may use.
func listenSocket(path string) (net.Listener, error) {
	if err := makeDirectory(filepath.Dir(path)); err != nil {
		return nil, err
	}
	if err := removeStale(path); err != nil {
		return nil, err
	}

	listener, err := net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: path})
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(path, 0o660); err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	return socketListener{listener}, nil
}

// makeDirectory creates dir if it is missing. A directory in /run is missing after each boot.
func makeDirectory(dir string) error {
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.Mkdir(dir, 0o750); err != nil {
		return err
	}
	return os.Chmod(dir, 0o750) // the umask of a service excludes the group
}

// wsaECONNREFUSED is what Windows returns instead of ECONNREFUSED.
const wsaECONNREFUSED = syscall.Errno(10061)

// removeStale removes the socket of a process that was killed. Such a socket refuses connections. Any other socket may
// be in use and is left alone, so that the caller's attempt to listen fails.
func removeStale(path string) error {
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case info.Mode()&fs.ModeSocket == 0:
		return fmt.Errorf("%s exists and is not a socket", path)
	}

	conn, err := net.DialTimeout("unix", path, time.Second)
	if err == nil {
		return conn.Close()
	}
	if errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, wsaECONNREFUSED) {
		return os.Remove(path)
	}
	return nil
}

// socketListener accepts connections as [socketConn].
type socketListener struct{ *net.UnixListener }

func (l socketListener) Accept() (net.Conn, error) {
	conn, err := l.AcceptUnix()
	if err != nil {
		return nil, err
	}
	return socketConn{conn, &net.UnixAddr{Net: "unix", Name: l.Addr().String() + ":0"}}, nil
}

// socketConn reports its addresses as PATH:0, because libraries expect a port in CLIENT LIST and MONITOR.
type socketConn struct {
	*net.UnixConn
	addr net.Addr
}

func (c socketConn) LocalAddr() net.Addr  { return c.addr }
func (c socketConn) RemoteAddr() net.Addr { return c.addr }
