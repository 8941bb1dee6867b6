package store

import "dht/events"

// Earlier returns the cluster maps before the current one.
func (j *Journal) Earlier() []events.MapID { return j.owner.Load().Earlier }

// WithPages limits the memory for keys, in MiB.
func (o Options) WithPages(n int) Options {
	o.pages = n
	return o
}

// CheckPathAlways makes the journal check before every sync that its directory still exists.
func (o Options) CheckPathAlways() Options {
	o.checkAlways = true
	return o
}
