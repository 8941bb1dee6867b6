package stream

import (
	"errors"
	"fmt"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"dht/events"
)

// meaning is what an error of JetStream says to whoever has asked for something.
type meaning int

const (
	// meansAgain is that it may go well next time: servers start, elect a leader, are away or busy. What became of the
	// request may not be known.
	meansAgain   meaning = iota
	meansNever           // it is refused until somebody changes a configuration
	meansFull            // there is no room: nothing has changed
	meansTooLong         // the stream takes shorter messages only: nothing has changed
	meansOther           // something else stands there than was expected
)

// Errors of JetStream that package jetstream has no names for.
const (
	codeAccountFull       jetstream.ErrorCode = 10002
	codeNoPeers           jetstream.ErrorCode = 10005 // a server is away that a replica wants
	codeClusterRequired   jetstream.ErrorCode = 10010
	codeNoResources       jetstream.ErrorCode = 10023
	codeNoMemory          jetstream.ErrorCode = 10028
	codeNoAccount         jetstream.ErrorCode = 10035
	codeNoStorage         jetstream.ErrorCode = 10047
	codeInvalidConfig     jetstream.ErrorCode = 10052
	codeAnotherStream     jetstream.ErrorCode = 10060 // takes what is written, and is not the one expected
	codeOverlap           jetstream.ErrorCode = 10065
	codeReplicasUnsupport jetstream.ErrorCode = 10074 // a server stands alone
	codeStoreFailed       jetstream.ErrorCode = 10077 // a limit of the stream
	codeMoving            jetstream.ErrorCode = 10124
	codeInProcess         jetstream.ErrorCode = 10158 // the same message, sent before
	codeTooMany           jetstream.ErrorCode = 10167
	codeMembersChange     jetstream.ErrorCode = 10202
	codeReconfigures      jetstream.ErrorCode = 10226
)

// meaningOf sorts every error of JetStream: here and nowhere else.
func meaningOf(err error) meaning {
	final, api := (*finalError)(nil), (*jetstream.APIError)(nil)
	switch {
	case errors.As(err, &final), errors.Is(err, events.ErrCorrupt), errors.Is(err, events.ErrStopped),
		errors.Is(err, events.ErrConfig), errors.Is(err, jetstream.ErrLimitMarkerTTLNotSupported):
		return meansNever
	case errors.Is(err, nats.ErrMaxPayload):
		return meansTooLong
	case !errors.As(err, &api):
		return meansAgain
	}
	switch api.ErrorCode {
	case jetstream.JSErrCodeStreamWrongLastSequence, jetstream.JSErrCodeStreamWrongLastSequenceConstant,
		codeAnotherStream:
		return meansOther
	case jetstream.JSErrCodeStreamMessageExceedsMaximum:
		return meansTooLong
	case codeAccountFull, codeNoResources, codeNoMemory, codeNoStorage, codeStoreFailed:
		return meansFull
	case codeClusterRequired, codeNoAccount, codeInvalidConfig, codeReplicasUnsupport,
		jetstream.JSErrCodeJetStreamNotEnabledForAccount:
		return meansNever
	case codeNoPeers, codeMoving, codeInProcess, codeTooMany, codeMembersChange, codeReconfigures,
		jetstream.JSErrCodeMaximumConsumersLimit, // those of processes that have ended go after a while
		jetstream.JSErrCodeStreamNameInUse,       // another process has just made it
		jetstream.JSErrCodeStreamNotFound,        // and this server has not heard of it yet, see [log.persist]
		jetstream.JSErrCodeConsumerNotFound, jetstream.JSErrCodeConsumerDoesNotExist:
		return meansAgain
	}
	if api.Code < 500 { // as in HTTP the request is to blame
		return meansNever
	}
	return meansAgain
}

// finalError is why something is not done, and never will be.
type finalError struct{ error }

func (e *finalError) Unwrap() error { return e.error }

// leastVersion is the first one of a NATS server whose keys end by themselves.
const leastVersion = "2.11"

// explain says what to do where a person has to, whatever JetStream calls it.
func (l *log) explain(err error) error {
	api := (*jetstream.APIError)(nil)
	switch {
	case errors.Is(err, jetstream.ErrLimitMarkerTTLNotSupported):
		return fmt.Errorf("%w: NATS server %s is too old for a journal: use %s or newer", events.ErrConfig,
			l.options.Conn.ConnectedServerVersion(), leastVersion)
	case !errors.As(err, &api):
		return err
	}
	switch api.ErrorCode {
	case codeReplicasUnsupport:
		return fmt.Errorf("%w: replicas = %d needs that many clustered NATS servers, and this one is standalone: %w",
			events.ErrConfig, l.options.Replicas, err)
	case codeOverlap:
		return fmt.Errorf("%w: another stream captures the subject %s: "+
			"give the cluster its own prefix, or change that stream's subjects: %w", events.ErrConfig, l.records(), err)
	case jetstream.JSErrCodeJetStreamNotEnabledForAccount:
		return fmt.Errorf("%w: JetStream is not available to this user: enable JetStream for its account: %w",
			events.ErrConfig, err)
	}
	return err
}
