package segment

import (
	"errors"
	"fmt"
)

// ErrNotDurable reports a failed sync or rollback, after which the state on disk is unknown.
var ErrNotDurable = errors.New("the disk failed")

// Durable wraps a sync error in [ErrNotDurable]. It returns nil for nil.
func Durable(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrNotDurable, err)
}
