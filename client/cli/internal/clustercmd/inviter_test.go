package clustercmd

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/invite"
)

func TestInviter_TokenExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		i := &inviter{created: time.Now()}
		for _, step := range []struct {
			wait time.Duration
			want string
		}{{59 * time.Minute, "no password hash"}, {2 * time.Minute, "has expired"}} {
			<-time.After(step.wait) // on the test's own clock
			_, err := i.grant(t.Context(), invite.Request{}, "127.0.0.1")
			if !errors.Is(err, events.ErrRefused) || !strings.Contains(err.Error(), step.want) {
				t.Errorf("after %v: %v, want %q", time.Since(i.created), err, step.want)
			}
		}
	})
}
