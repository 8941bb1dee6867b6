package stream

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// TestMeaningOf has errors as the server words them: some codes say something else than their class.
func TestMeaningOf(t *testing.T) {
	for id, want := range map[server.ErrorIdentifier]errClass{
		server.JSClusterNotAvailErr:                   classRetry,
		server.JSClusterNotLeaderErr:                  classRetry,
		server.JSClusterNoPeersErrF:                   classRetry, // one of three servers is away
		server.JSMaximumConsumersLimitErr:             classRetry,
		server.JSStreamDuplicateMessageConflict:       classRetry,
		server.JSStreamTooManyRequests:                classRetry,
		server.JSStreamNameExistErr:                   classRetry,
		server.JSStreamMoveInProgressErr:              classRetry,
		server.JSClusterServerMemberChangeInflightErr: classRetry,
		server.JSStreamReconfigureInProgressErr:       classRetry,
		server.JSStreamReplicasNotSupportedErr:        classFatal, // replicas = 3 on one server
		server.JSStreamInvalidConfigF:                 classFatal,
		server.JSNotEnabledForAccountErr:              classFatal,
		server.JSNoAccountErr:                         classFatal,
		server.JSClusterRequiredErr:                   classFatal,
		server.JSStreamSubjectOverlapErr:              classFatal,
		server.JSStreamSealedErr:                      classFatal,
		server.JSStreamNotFoundErr:                    classRetry, // it was made just now
		server.JSAccountResourcesExceededErr:          classFull,
		server.JSInsufficientResourcesErr:             classFull,
		server.JSMemoryResourcesExceededErr:           classFull,
		server.JSStorageResourcesExceededErr:          classFull,
		server.JSStreamStoreFailedF:                   classFull,
		server.JSStreamMessageExceedsMaximumErr:       classTooLong,
		server.JSStreamWrongLastSequenceErrF:          classConflict,
		server.JSStreamWrongLastSequenceConstantErr:   classConflict,
		server.JSStreamNotMatchErr:                    classConflict,
	} {
		said := server.ApiErrors[id]
		if got := classify(&jetstream.APIError{Code: said.Code, ErrorCode: jetstream.ErrorCode(said.ErrCode)}); got != want {
			t.Errorf("%d %s: %d, want %d", said.ErrCode, said.Description, got, want)
		}
	}
	for err, want := range map[error]errClass{
		context.DeadlineExceeded:                   classRetry,
		jetstream.ErrNoStreamResponse:              classRetry,
		nats.ErrMaxPayload:                         classTooLong,
		jetstream.ErrLimitMarkerTTLNotSupported:    classFatal, // by NATS 2.10
		&finalError{errors.New("it is not to be")}: classFatal,
	} {
		if got := classify(err); got != want {
			t.Errorf("%v: %d, want %d", err, got, want)
		}
	}
}

// TestPersist_StreamNotFound: a server may not know a stream yet that was made just now, and is asked again; one that
// stays away was deleted.
func TestPersist_StreamNotFound(t *testing.T) {
	said := server.ApiErrors[server.JSStreamNotFoundErr]
	missing := &jetstream.APIError{Code: said.Code, ErrorCode: jetstream.ErrorCode(said.ErrCode)}
	for lasts, want := range map[time.Duration]error{5 * time.Second: nil, time.Hour: jetstream.ErrStreamNotFound} {
		synctest.Test(t, func(t *testing.T) {
			l := newLog(Options{})
			defer l.stop()
			begun := time.Now()
			err := l.persist(t.Context(), "find it", func(context.Context) error {
				switch since := time.Since(begun); {
				case since < time.Minute: // the servers start
					return jetstream.ErrNoStreamResponse
				case since < time.Minute+lasts:
					return missing
				}
				return nil
			})
			if took := time.Since(begun); !errors.Is(err, want) || took > time.Minute+2*knownWithin {
				t.Errorf("missing for %v: %v after %v", lasts, err, took)
			}
		})
	}
}
