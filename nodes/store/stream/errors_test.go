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

// TestClassify uses the server's own errors, because some have an HTTP code that is misleading about their class.
func TestClassify(t *testing.T) {
	for id, want := range map[server.ErrorIdentifier]errClass{
		server.JSClusterNotAvailErr:                   classRetry,
		server.JSClusterNotLeaderErr:                  classRetry,
		server.JSClusterNoPeersErrF:                   classRetry, // one of three servers is down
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
		server.JSStreamNotFoundErr:                    classRetry, // it may have been created just now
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
		apiErr := server.ApiErrors[id]
		if got := classify(&jetstream.APIError{Code: apiErr.Code, ErrorCode: jetstream.ErrorCode(apiErr.ErrCode)}); got != want {
			t.Errorf("%d %s: got class %d, want %d", apiErr.ErrCode, apiErr.Description, got, want)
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
			t.Errorf("%v: got class %d, want %d", err, got, want)
		}
	}
}

// "Stream not found" is retried for a while, because a server may not know a new stream yet. If it persists, the stream
// was deleted.
func TestPersist_StreamNotFound(t *testing.T) {
	apiErr := server.ApiErrors[server.JSStreamNotFoundErr]
	missing := &jetstream.APIError{Code: apiErr.Code, ErrorCode: jetstream.ErrorCode(apiErr.ErrCode)}
	for outage, want := range map[time.Duration]error{5 * time.Second: nil, time.Hour: jetstream.ErrStreamNotFound} {
		synctest.Test(t, func(t *testing.T) {
			l := newLog(Options{})
			defer l.stop()
			begun := time.Now()
			err := l.persist(t.Context(), "find it", func(context.Context) error {
				switch since := time.Since(begun); {
				case since < time.Minute: // the servers are starting
					return jetstream.ErrNoStreamResponse
				case since < time.Minute+outage:
					return missing
				}
				return nil
			})
			if took := time.Since(begun); !errors.Is(err, want) || took > time.Minute+2*knownWithin {
				t.Errorf("stream missing for %v: unexpected result %v after %v", outage, err, took)
			}
		})
	}
}
