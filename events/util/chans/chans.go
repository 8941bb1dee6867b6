// Package chans sends on channels without blocking.
package chans

// Signal leaves a token in c, unless c is full. With a capacity of one, any number of signals wake the receiver once.
func Signal(c chan<- struct{}) { TrySend(c, struct{}{}) }

// TrySend sends v if that is possible at once, and otherwise drops it.
func TrySend[T any](c chan<- T, v T) {
	select {
	case c <- v:
	default:
	}
}
