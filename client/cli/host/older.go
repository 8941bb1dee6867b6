package host

import (
	"errors"
	"fmt"
	"os"
	"time"

	"dht/configs"
	"dht/events"
	"dht/nodes/store"
)

// SetAside gives the folder of a node another name, which it returns: the next start begins with an empty one. It is
// for a folder that the node must not use any more, see [members.ErrOlder].
func SetAside(config *configs.Config, node configs.Node) (kept string, err error) {
	folder := config.DataFolder(node)
	kept = folder + ".older-" + time.Now().Format("20060102-150405")
	if err := os.Rename(folder, kept); err != nil {
		return "", fmt.Errorf("set the older data folder of %s aside: %w", node.Name, err)
	}
	return kept, nil
}

// older calls each with all records of the folder that was set aside, tombstones too.
func (n *Node) older(each func(events.Record) error) error {
	if n.o.Older == "" {
		return nil
	}
	old, err := store.Open(n.o.Older, store.Options{
		Owner: store.Owner{Cluster: n.config.Name, Node: n.self.Name, Map: n.node.Map().ID()}})
	if err != nil {
		return err
	}
	for after, more := []byte(nil), true; more && err == nil; {
		var records []events.Record
		if records, more, err = old.Scan(after, 1000); errors.Is(err, events.ErrCorrupt) { // these are certain
			err = nil
		}
		if len(records) == 0 {
			break
		}
		for i := range records {
			after = records[i].Key
			if record, damaged := old.Get(after); damaged == nil && err == nil {
				err = each(record)
			}
		}
	}
	return errors.Join(err, old.Close())
}
