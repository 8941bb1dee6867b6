package monitor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"dht/events"
	"dht/events/prose"
)

// Faults describes a cluster's problems in sentences, the worst first. It returns nil for a healthy cluster.
func Faults(cards []Card) (list []string) {
	var down, holders []string
	for _, c := range cards {
		if !c.Up {
			down = append(down, c.Name)
		}
		if !c.Up && !c.StoresNothing() {
			holders = append(holders, c.Name)
		}
	}
	if len(holders) > 0 {
		list = append(list, describeOutage(cards, holders))
	}
	for _, c := range cards {
		if c.Revoked {
			list = append(list, fmt.Sprintf("The key of %s was revoked, so it cannot come back. "+
				"To give its place to a new or reinstalled machine, run: dht invite %[1]s", c.Name))
		}
		if c.Unready != "" {
			list = append(list, fmt.Sprintf("%s is not ready: %s.", c.Name, c.Unready))
		}
		if c.Warning != "" {
			list = append(list, fmt.Sprintf("%s is running, but %s.", c.Name, c.Warning))
		}
		for _, dir := range c.SetAside {
			list = append(list, fmt.Sprintf("%s has set outdated data aside in %s. Run dht doctor for advice.", c.Name, dir))
		}
	}
	list = append(list, PartitionFaults(cards)...)
	if len(holders) == 0 { // otherwise the outage explains it
		list = append(list, quorumFaults(cards)...)
	}
	list = append(append(list, expiringCertificates(cards, time.Now())...), wrongClocks(cards)...)
	list = slices.Concat(list, healingFaults(cards), lowDisks(cards), blockedPurge(cards))
	list = append(list, brokenLinks(cards, down)...)
	list = append(list, streamFaults(cards)...)
	for _, c := range cards {
		left := c.Repair.Left
		switch moves := fmt.Sprintf("%s is moving %d keys to their new owners", c.Name, c.Misplaced); {
		case c.Misplaced > 0 && left > 0:
			list = append(list, fmt.Sprintf("%s: %d are left.", moves, left))
		case c.Misplaced > 0:
			list = append(list, moves+".")
		case left > 0:
			list = append(list, fmt.Sprintf("Copies to be repaired by %s: %d.", c.Name, left))
		}
	}
	list = append(list, outliers(cards, "a different cluster map", func(c Card) string { return fmt.Sprint(c.Map) })...)
	list = append(list, UserFaults(cards)...)
	return slices.Concat(list, releaseFaults(cards), refusalFaults(cards))
}

// blockedPurge reports the nodes whose absence keeps others from purging tombstones.
func blockedPurge(cards []Card) []string {
	var absent []string
	var largest int64
	for _, c := range cards {
		for _, name := range c.PurgeWaitsFor {
			if !slices.ContainsFunc(cards, func(c Card) bool { return c.Name == name && c.Up }) {
				absent = append(absent, name)
				largest = max(largest, c.TombstoneBytes)
			}
		}
	}
	if len(absent) == 0 {
		return nil
	}
	slices.Sort(absent)
	return []string{fmt.Sprintf("Deleted and expired keys take up to %s on a node, which cannot be freed without %s. "+
		"If a node is gone for good, give its place to a new machine with dht invite, or remove it with dht drain.",
		humanize.Bytes(uint64(largest)), names(slices.Compact(absent)))}
}

// UserFaults reports the nodes whose users differ from those of most nodes.
func UserFaults(cards []Card) []string {
	return outliers(cards, "different users", func(c Card) string { return c.Users })
}

// EndsSoon is how long before its expiry a certificate is reported.
const EndsSoon = 30 * 24 * time.Hour

// expiringCertificates reports the certificates that have expired or expire soon.
func expiringCertificates(cards []Card, now time.Time) (list []string) {
	for _, c := range cards {
		left := c.CertificateEnds.Sub(now)
		switch day := c.CertificateEnds.Format(time.DateOnly); {
		case c.CertificateEnds.IsZero() || left > EndsSoon:
		case left <= 0:
			list = append(list, fmt.Sprintf("The certificate of %s expired on %s: renew it with dht certs.", c.Name, day))
		default:
			list = append(list, fmt.Sprintf("The certificate of %s expires on %s, in %d days: renew it with dht certs.",
				c.Name, day, int(left.Hours()/24)))
		}
	}
	return list
}

// RenewalWarning returns a warning if no running node has the CA key, and otherwise "". It is not among the [Faults],
// because an operator may keep that key offline on purpose.
func RenewalWarning(cards []Card) string {
	var first time.Time
	for _, c := range cards {
		switch {
		case !c.Up || c.CAKey == "":
		case c.CAKey == events.CAKeyPresent:
			return ""
		case first.IsZero() || c.CertificateEnds.Before(first):
			first = c.CertificateEnds
		}
	}
	if first.IsZero() {
		return ""
	}
	return fmt.Sprintf("No running node has the CA key, so certificates do not renew themselves. "+
		"The first expires on %s: run dht certs in the four months before.", first.Format(time.DateOnly))
}

// describeOutage describes which keys are unavailable while the given nodes are down.
func describeOutage(cards []Card, down []string) string {
	is := "is"
	its := "its"
	if len(down) > 1 {
		is = "are"
		its = "their"
	}
	copies := int(Copies(cards))
	spare := (copies - 1) / 2 // a majority is enough
	switch {
	case copies < 2:
		return fmt.Sprintf("%s %s down: keys stored only there are unavailable.", names(down), is)
	case len(down) > spare:
		return fmt.Sprintf("%s %s down: a key is unavailable if it has %d of its %d copies there.",
			names(down), is, spare+1, copies)
	case slices.ContainsFunc(cards, func(c Card) bool { return c.Health.Impaired() && !c.StoresNothing() }):
		return fmt.Sprintf("%s %s down, and not all other nodes work: some keys may be unavailable.", names(down), is)
	}
	return fmt.Sprintf("%s %s down: other nodes have copies of all %s keys.", names(down), is, its)
}

// Copies returns the number of copies of each key that the running nodes report, or 0 if none is up.
func Copies(cards []Card) (copies events.Copies) {
	for _, c := range cards {
		copies = cmp.Or(copies, c.Copies)
	}
	return copies
}

// brokenLinks reports broken links, except those to nodes that are down.
func brokenLinks(cards []Card, down []string) (list []string) {
	for _, c := range cards {
		for _, l := range c.Links {
			if l.State != events.LinkDown || slices.Contains(down, l.To) {
				continue
			}
			text := fmt.Sprintf("%s could not reach %s over TCP when it last tried.", c.Name, l.To)
			switch l.Path {
			case events.PathNATS:
				text = fmt.Sprintf("%s has lost its NATS server, %s.", c.Name, l.To)
			case events.PathRoute:
				ends := []string{c.Name, l.To} // both report it
				slices.Sort(ends)
				text = fmt.Sprintf("The route between %s and %s is down.", ends[0], ends[1])
			}
			if !slices.Contains(list, text) {
				list = append(list, text)
			}
		}
	}
	return list
}

// outliers reports the running nodes whose value differs from the most common one. Empty values are ignored.
func outliers(cards []Card, what string, of func(Card) string) (list []string) {
	count := map[string]int{}
	usual := ""
	for _, c := range cards {
		if c.Up && of(c) != "" {
			count[of(c)]++
		}
	}
	for _, c := range cards { // in a tie, the first node in the map wins
		if c.Up && count[of(c)] > count[usual] {
			usual = of(c)
		}
	}
	for _, c := range cards {
		if c.Up && of(c) != "" && of(c) != usual {
			list = append(list, fmt.Sprintf("%s has %s from most nodes: %s, not %s.", c.Name, what, of(c), usual))
		}
	}
	return list
}

// namesShown is the maximum number of node names in a sentence.
const namesShown = 3

func names(list []string) string {
	if len(list) <= namesShown {
		return prose.List(list)
	}
	return fmt.Sprintf("%s and %d more", strings.Join(list[:namesShown-1], ", "), len(list)-namesShown+1)
}
