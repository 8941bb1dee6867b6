package app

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

	"dht/client/cli/term"
	"dht/configs"
	"dht/events"
)

// ExitOK is the exit status of a command that did its work. Package events says
// which status a failure has.
const ExitOK = 0

// exitConfig is that of a node or broker which would fail again: EX_CONFIG of sysexits.h.
const exitConfig = 78

// ErrUsage marks a command line that could not be understood. It adds no words:
// the error behind it has them.
const ErrUsage = markerError("")

type markerError string

func (m markerError) Error() string { return string(m) }

// ExitError is the status of a process that did this one's work, and said why.
type ExitError int

func (e ExitError) Error() string { return fmt.Sprintf("exit status %d", int(e)) }

func (a *App) PrintError(ctx context.Context, err error) {
	if errors.As(err, new(reportedError)) {
		return
	}
	if ctx.Err() != nil && !errors.Is(err, events.ErrInterrupted) { // whatever it was that did not succeed any more
		err = events.ErrInterrupted
	}
	switch {
	case a.JSON:
		code := errorCode(err)
		_ = term.WriteJSON(a.Err, struct {
			Error string      `json:"error"`
			Code  events.Code `json:"code"`
		}{UserMessage(err), code})
	case a.Quiet && errors.Is(err, events.ErrNotFound):
	default:
		text := strings.Replace(UserMessage(err), "is the cluster up?", "is the cluster up? dht doctor says what is wrong", 1)
		fmt.Fprintf(a.Err, "dht: %s\n", term.Escaped(text, "\n"))
	}
}

func errorCode(err error) events.Code {
	code := events.CodeOf(err)
	if code == events.ErrInternal && errors.Is(err, ErrUsage) {
		return events.ErrUsage
	}
	return code
}

// permanentError is an error of a service that no new start will mend.
type permanentError struct{ error }

func (s permanentError) Unwrap() error { return s.error }

// MarkPermanent marks what somebody has to mend before a node can run: the unit file does not start it again.
func MarkPermanent(err error) error {
	if errors.Is(err, events.ErrConfig) || errors.Is(err, events.ErrWrongFolder) ||
		errors.Is(err, events.ErrWrongCluster) {
		return permanentError{err}
	}
	return err
}

func ExitStatus(ctx context.Context, err error) int {
	if errors.As(err, new(permanentError)) && ctx.Err() == nil {
		return exitConfig
	}
	if status := ExitError(0); errors.As(err, &status) {
		return int(status)
	}
	code := errorCode(err)
	interrupted := ctx.Err() != nil || errors.Is(err, events.ErrInterrupted)
	if interrupted && code.ExitStatus() != events.ErrUsage.ExitStatus() {
		code = events.ErrInterrupted
	}
	return code.ExitStatus()
}

// reportedError is an error that was shown already.
type reportedError struct{ error }

func (r reportedError) Unwrap() error { return r.error }

// Reported marks err as already shown to the user, so that [App.PrintError] skips it.
func Reported(err error) error { return reportedError{err} }

// adviceError is an error with what to do. Who does just that takes it off.
type adviceError struct {
	error
	advice string
}

func (a adviceError) Error() string { return a.error.Error() + "; " + a.advice }

func (a adviceError) Unwrap() error { return a.error }

// WithAdvice appends a suggested next step to the message of err.
func WithAdvice(err error, advice string) error { return adviceError{err, advice} }

// WithoutAdvice undoes [WithAdvice], for a command that is itself the suggested step.
func WithoutAdvice(err error) error {
	if advised, ok := errors.AsType[adviceError](err); ok {
		return advised.error
	}
	return err
}

// OneLine puts joined errors on one line.
func OneLine(err error) error {
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok || !strings.Contains(err.Error(), "\n") { // other errors than joined ones have several causes, too
		return err
	}
	all := joined.Unwrap()
	if len(all) == 1 {
		return OneLine(all[0])
	}
	rest := OneLine(errors.Join(all[1:]...))
	return fmt.Errorf("%w; %w", OneLine(all[0]), rest)
}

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
