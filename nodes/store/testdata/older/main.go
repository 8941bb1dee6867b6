// Command older is copied into the source of an older release. It opens a data directory, checks that the given keys
// exist, and adds one.
package main

import (
	"fmt"
	"os"
	"time"

	"dht/events"
	"dht/nodes/store"
)

func main() {
	j, err := store.Open(os.Args[1], store.Options{
		Owner: store.Owner{Cluster: "three", Node: "linux", Map: events.MapID{Epoch: 1, Hash: 0xabc}}})
	must(err)
	if damage := j.Damage(); damage != nil {
		must(fmt.Errorf("the directory is damaged: %q", damage))
	}
	for _, key := range os.Args[2:] {
		if r, err := j.Get([]byte(key)); err != nil || !r.Known() {
			must(fmt.Errorf("get %s: %v, %v", key, r, err))
		}
	}
	r := events.Record{Key: []byte("older"), Value: []byte("was here"), Version: events.NewClock(time.Now).Next()}
	done := make(chan error, 1)
	j.Apply([]events.Change{{Key: r.Key, Decide: func(events.Record) (events.Record, bool) { return r, true }}},
		func(err error) { done <- err })
	must(<-done)
	must(j.Close())
}

func must(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
