package stream

import (
	"errors"
	"fmt"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"dht/events"
)

// errClass classifies a JetStream error.
type errClass int

const (
	// classRetry is a transient error, as during startup, an election or overload. The outcome may be unknown.
	classRetry    errClass = iota
	classFatal             // permanent until the configuration changes
	classFull              // there is no space: nothing has changed
	classTooLong           // the stream takes shorter messages only: nothing has changed
	classConflict          // the expected sequence or stream did not match
)

// Errors of JetStream that package jetstream has no names for.
const (
	codeAccountFull       jetstream.ErrorCode = 10002
	codeNoPeers           jetstream.ErrorCode = 10005 // a server that a replica needs is offline
	codeClusterRequired   jetstream.ErrorCode = 10010
	codeNoResources       jetstream.ErrorCode = 10023
	codeNoMemory          jetstream.ErrorCode = 10028
	codeNoAccount         jetstream.ErrorCode = 10035
	codeNoStorage         jetstream.ErrorCode = 10047
	codeInvalidConfig     jetstream.ErrorCode = 10052
	codeAnotherStream     jetstream.ErrorCode = 10060 // a different stream captures the subject
	codeOverlap           jetstream.ErrorCode = 10065
	codeReplicasUnsupport jetstream.ErrorCode = 10074 // standalone server
	codeStoreFailed       jetstream.ErrorCode = 10077 // a limit of the stream
	codeMoving            jetstream.ErrorCode = 10124
	codeInProcess         jetstream.ErrorCode = 10158 // the same message, sent before
	codeTooMany           jetstream.ErrorCode = 10167
	codeMembersChange     jetstream.ErrorCode = 10202
	codeReconfigures      jetstream.ErrorCode = 10226
)

// classify returns the class of an error from a JetStream operation. An unknown error is retried, unless the server
// blames the request.
func classify(err error) errClass {
	api := (*jetstream.APIError)(nil)
	switch {
	case errors.As(err, new(*finalError)), errors.Is(err, events.ErrCorrupt), errors.Is(err, events.ErrStopped),
		errors.Is(err, events.ErrConfig), errors.Is(err, jetstream.ErrLimitMarkerTTLNotSupported):
		return classFatal
	case errors.Is(err, nats.ErrMaxPayload):
		return classTooLong
	case !errors.As(err, &api):
		return classRetry
	}

	switch api.ErrorCode {
	case jetstream.JSErrCodeStreamWrongLastSequence, jetstream.JSErrCodeStreamWrongLastSequenceConstant,
		codeAnotherStream:
		return classConflict
	case jetstream.JSErrCodeStreamMessageExceedsMaximum:
		return classTooLong
	case codeAccountFull, codeNoResources, codeNoMemory, codeNoStorage, codeStoreFailed:
		return classFull
	case codeClusterRequired, codeNoAccount, codeInvalidConfig, codeReplicasUnsupport,
		jetstream.JSErrCodeJetStreamNotEnabledForAccount:
		return classFatal
	case codeNoPeers, codeMoving, codeInProcess, codeTooMany, codeMembersChange, codeReconfigures,
		jetstream.JSErrCodeMaximumConsumersLimit, // consumers of dead processes expire
		jetstream.JSErrCodeStreamNameInUse,       // another process has just made it
		jetstream.JSErrCodeStreamNotFound,        // a new stream may not have propagated; see [log.persist]
		jetstream.JSErrCodeConsumerNotFound, jetstream.JSErrCodeConsumerDoesNotExist:
		return classRetry
	}
	if api.Code < 500 { // a client error, as in HTTP
		return classFatal
	}
	return classRetry
}

// finalError marks an error that must not be retried.
type finalError struct{ error }

func (e *finalError) Unwrap() error { return e.error }

// leastVersion is the first NATS server version with per-key TTLs.
const leastVersion = "2.11"

// explain adds advice to errors that require an operator.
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
