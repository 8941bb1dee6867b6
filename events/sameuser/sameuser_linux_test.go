package sameuser

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"dht/nodes/nodetest/needs"
)

// testedMethods limits the search of processes to the test's own. As root, it would copy the sockets of all programs.
func testedMethods() []method {
	list := methods()
	if mayCopyDescriptors() {
		list[len(list)-1] = searchOwnProcesses
	}
	return list
}

func searchOwnProcesses(server, client netip.AddrPort) error {
	err := searchProcess(strconv.Itoa(os.Getpid()), server, client)
	if pid := clientPID.Load(); pid != 0 && errors.Is(err, errNoSocket) {
		return searchProcess(fmt.Sprint(pid), server, client)
	}
	return err
}

func isNotFound(err error) bool { return errors.Is(err, ErrClosed) || errors.Is(err, errNoSocket) }

// The other tests skip a method that fails its self-test. On an ordinary Linux, none may.
func TestMethods_WorkOnLinux(t *testing.T) {
	for i, m := range testedMethods() {
		if err := selfTest(m); err != nil {
			needs.Missing(t, "method ", i, " does not work: ", err)
		}
	}
	if _, err := os.ReadFile("/proc/net/tcp"); err == nil && os.Geteuid() == 0 && len(methods()) < 2 {
		t.Error("the methods that read the socket's owner are not offered")
	}
}

func TestMethods_OtherUser(t *testing.T) {
	other := needs.OtherUser(t)
	eachMethod(t, func(t *testing.T, g *Guard) {
		for _, addr := range []string{"127.0.0.1:0", "[::1]:0"} {
			server := listen(t, addr)
			dial(t, server) // must not be mistaken for the other user's
			conn, err := other.Dial("tcp", server.String())
			if err != nil {
				t.Fatal(err)
			}

			if err := g.Check(server, conn.LocalAddr()); !errors.Is(err, ErrOtherUser) {
				t.Errorf("%s: got %v, want %v", server, err, ErrOtherUser)
			}
			conn.Close()
			if err := g.Check(server, conn.LocalAddr()); err == nil {
				t.Errorf("%s: admitted after it has closed its socket", server)
			}
		}
	})
}

// The kernel reports a closed socket as root's, and in place of one that is gone, a listener on its port.
func TestMethods_ClosedSocket(t *testing.T) {
	eachMethod(t, func(t *testing.T, g *Guard) {
		server := listen(t, "127.0.0.1:0")
		conn := dial(t, server)
		_ = conn.CloseWrite()
		if err := g.Check(server, conn.LocalAddr()); err != nil {
			t.Errorf("a client that still waits for its reply: %v", err)
		}

		conn.Close()
		// A process that is being started holds a copy of the socket for a moment.
		needs.Until(t, "a closed socket is admitted", func() bool { return g.Check(server, conn.LocalAddr()) != nil })
		if err := g.Check(server, listen(t, "127.0.0.1:0")); !isNotFound(err) {
			t.Errorf("a listener: got %v, want no socket", err)
		}
	})
}

// A UDP socket can have the same addresses as another user's TCP connection.
func TestMethods_IgnoreUDP(t *testing.T) {
	eachMethod(t, func(t *testing.T, g *Guard) {
		server := listen(t, "127.0.0.1:0")
		conn, err := net.Dial("udp", server.String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()

		client := net.TCPAddrFromAddrPort(conn.LocalAddr().(*net.UDPAddr).AddrPort())
		if err := g.Check(server, client); !isNotFound(err) {
			t.Errorf("got %v, want no socket", err)
		}
	})
}

// Java connects to an IPv4 address with an IPv6 socket.
func TestMethods_DualStackClient(t *testing.T) {
	eachMethod(t, func(t *testing.T, g *Guard) {
		server := listen(t, "127.0.0.1:0")
		fd, err := unix.Socket(unix.AF_INET6, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			t.Skip(err)
		}
		defer unix.Close(fd)
		mapped := netip.MustParseAddr("::ffff:127.0.0.1").As16()
		if err := unix.Connect(fd, &unix.SockaddrInet6{Addr: mapped, Port: server.(*net.TCPAddr).Port}); err != nil {
			t.Skip(err)
		}

		local, _ := unix.Getsockname(fd)
		if err := g.Check(server, net.TCPAddrFromAddrPort(fromSockaddr(local))); err != nil {
			t.Error(err)
		}
	})
}

// In a user namespace, all users without a mapping have the ID 65534. A process with that ID cannot go by IDs.
func TestMethods_OrdinaryUsers(t *testing.T) {
	if want := os.Getenv("SAMEUSER_AMBIGUOUS"); want != "" {
		if got := len(methods()) < 2; got != (want == "yes") {
			t.Errorf("user %d has %d methods", os.Geteuid(), len(methods()))
		}
		for uid, want := range map[int]error{os.Geteuid(): nil, 0: nil, 7: ErrOtherUser} {
			if got := checkOwner(uint32(uid), 1); got != want {
				t.Errorf("a socket of user %d: got %v, want %v", uid, got, want)
			}
		}
		return
	}

	inNamespace := func(uid int) *syscall.SysProcAttr {
		return &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWUSER,
			UidMappings: []syscall.SysProcIDMap{{ContainerID: uid, HostID: os.Geteuid(), Size: 1}}}
	}
	run := func(ambiguous string, as *syscall.SysProcAttr) {
		cmd := exec.Command("/proc/self/exe", "-test.run", "^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), "SAMEUSER_AMBIGUOUS="+ambiguous)
		cmd.SysProcAttr = as
		out, err := cmd.CombinedOutput()
		if strings.Contains(string(out), "FAIL") {
			t.Errorf("%s", out)
		} else if err != nil {
			t.Skip("cannot change the user: ", err)
		}
	}
	run("yes", inNamespace(65534))
	run("no", inNamespace(1000))
	if ranges, _ := os.ReadFile("/proc/self/uid_map"); strings.Contains(string(ranges), "4294967295") {
		run("no", &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534}})
	}
}

func TestAllowsCopying(t *testing.T) {
	for _, test := range []struct {
		release, yamaScope string
		want               bool
	}{
		{"4.19.157-perf", "", false},
		{"5.4.0", "", false},
		{"5.10.43-android12", "", true},
		{"6.1.0", "0\n", true},
		{"6.1.0", "1\n", false},
	} {
		if got := allowsCopying(test.release, test.yamaScope); got != test.want {
			t.Errorf("%+v: got %t", test, got)
		}
	}
}

func BenchmarkMethods(b *testing.B) {
	for name, m := range map[string]method{"diag": querySocket, "tables": searchTables, "own": searchOwnProcesses} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				if err := selfTest(m); err != nil {
					b.Skip(err)
				}
			}
		})
	}
}
