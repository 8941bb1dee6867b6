package cli

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"strings"
	"syscall"

	"dht/configs"
)

// UserMessage is what err says, with our words where those of the system and of
// libraries stand in it: they name calls, not what to do.
func UserMessage(err error) string {
	text := err.Error()
	walkCauses(err, func(cause error) {
		if said := describeCause(cause); said != "" {
			text = strings.ReplaceAll(text, cause.Error(), said)
		}
	})
	for theirs, said := range map[string]string{
		"nats: no servers available for connection": "nobody listens there",
		"nats: Authorization Violation":             "it wants a user that it knows: NATS_USER and NATS_PASSWORD, or NATS_CREDS, say who you are",
		"nats: Authorization Expired":               "what says who you are is no longer valid: NATS_CREDS names the file",
		"nats: tls error: tls: failed to verify certificate: x509: certificate signed by unknown authority": "" +
			"it speaks TLS, and nothing here says whose certificate is good: name its cluster file with -c, " +
			"or ca.pem with NATS_CA",
		"nats: secure connection required": "it wants TLS: write tls:// before its address",
	} {
		text = strings.ReplaceAll(text, theirs, said)
	}
	return text
}

// walkCauses calls visit with err and all that it wraps, the outermost first.
func walkCauses(err error, visit func(error)) {
	visit(err)
	switch e := err.(type) {
	case interface{ Unwrap() error }:
		if inner := e.Unwrap(); inner != nil {
			walkCauses(inner, visit)
		}
	case interface{ Unwrap() []error }:
		for _, inner := range e.Unwrap() {
			walkCauses(inner, visit)
		}
	}
}

const timeoutMessage = "it does not answer in time"

// describeCause says in our words what an error of the system or the network means, empty
// where its own will do.
func describeCause(err error) string {
	if err == context.DeadlineExceeded { // not what wraps it, and has words of its own
		return timeoutMessage
	}
	switch e := err.(type) {
	case *fs.PathError:
		return configs.InWords(e.Path, e).Error()
	case *os.LinkError:
		return configs.InWords(e.New, e).Error()
	case *url.Error: // which shows the whole URL, with its password
		return "its address is not of the form nats://host:port"
	case *net.OpError:
		return describeNetError(e)
	case *net.DNSError:
		return fmt.Sprintf("there is no host called %q", e.Name)
	case tls.RecordHeaderError:
		return "it does not speak TLS, and its cluster file here says that it does"
	}
	return ""
}

func describeNetError(e *net.OpError) string {
	var dns *net.DNSError
	var wrong *net.AddrError
	where := ""
	if e.Addr != nil {
		where = " on " + e.Addr.String()
	}
	switch {
	case errors.As(e, &dns):
		return fmt.Sprintf("there is no host called %q", dns.Name)
	case errors.As(e, &wrong):
		return fmt.Sprintf("%q is not of the form host:port", wrong.Addr)
	case errors.Is(e, syscall.ECONNREFUSED):
		return "nobody listens" + where
	case errors.Is(e, syscall.ECONNRESET), errors.Is(e, syscall.EPIPE):
		return "the other side has closed the connection"
	case errors.Is(e, syscall.EADDRNOTAVAIL):
		return "this machine has no such address" + strings.Replace(where, " on", ",", 1)
	case errors.Is(e, fs.ErrPermission):
		return "you may not listen" + where + ": ports below 1024 are for the system"
	case e.Timeout():
		return timeoutMessage
	}
	return ""
}
