package events

import (
	"fmt"
	"strconv"
	"time"
)

// Instant is a time on the cutoff clock of one process, in milliseconds from a random origin. That clock keeps running
// while the machine sleeps, and is never set. A write's cutoff is the Instant from which a node refuses the write; see
// [Request.Cutoff].
type Instant int64

// Add returns t+d, rounded toward t.
func (t Instant) Add(d time.Duration) Instant { return t + Instant(d.Milliseconds()) }

// Sub returns t-u. Both must be from the same clock.
func (t Instant) Sub(u Instant) time.Duration { return time.Duration(t-u) * time.Millisecond }

// maxInstants limits the length of a list of instants, which has one for each owner of a key.
const maxInstants = 4096

func (h *head) instants(name string, list []Instant) {
	if len(list) == 0 {
		return
	}
	b := h.name(name)
	sep := byte('[')
	for _, t := range list {
		b = strconv.AppendInt(append(b, sep), int64(t), 10)
		sep = ','
	}
	h.buf = append(b, ']')
}

func (s *scanner) instant() (Instant, error) {
	n, err := s.natural()
	return Instant(n), err
}

func (s *scanner) instants() (list []Instant, err error) {
	err = s.Array(func() error {
		if len(list) == maxInstants {
			return fmt.Errorf("%w: more than %d cutoffs", ErrBadRequest, maxInstants)
		}
		t, err := s.instant()
		list = append(list, t)
		return err
	})
	return list, err
}
