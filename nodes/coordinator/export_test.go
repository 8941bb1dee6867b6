package coordinator

import "dht/events"

// ResolveAndWait resolves the intent of key as a blocked request would, and returns the result.
func (c *Coordinator) ResolveAndWait(key string) error {
	done := make(chan error, 1)
	intentKeys{coord: c, level: events.LevelQuorum}.resolve([]byte(key), func(err error) { done <- err })
	return <-done
}
