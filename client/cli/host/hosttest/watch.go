package hosttest

import (
	"errors"
	"iter"

	"dht/client"
)

// SkipDoubts returns the changes of a watch without its reports that changes may be lost, which a busy machine causes
// by stalling a node. A report of a certain loss remains, as does any other error. The strict twin of the tests
// that use it is TestWatch_NoDoubtInAHealthyCluster.
func SkipDoubts(changes iter.Seq2[client.Change, error]) iter.Seq2[client.Change, error] {
	return func(yield func(client.Change, error) bool) {
		for change, err := range changes {
			lost, isLoss := errors.AsType[*client.LostError](err)
			if isLoss && lost.Events == 0 {
				continue
			}
			if !yield(change, err) {
				return
			}
		}
	}
}
