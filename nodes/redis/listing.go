package redis

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/members"
	"dht/nodes/placement"
	"dht/nodes/redis/command"
	"dht/nodes/tcp/mux"
)

// listPage is some of the keys that a listing goes through, each once.
type page struct {
	keys [][]byte
	next events.Request // what lists those behind them
	more bool           // there may be some
}

// listPage lists keys in the order that r asks for: of the whole cluster, or of this node where the client wants that.
// A key that is there all the time is on one of the pages that follow each other, whatever happens meanwhile. It is an
// error where too many nodes are down for that.
func listPage(s *session, r events.Request) (page, error) {
	prefix, err := s.user.MayList(r.Prefix)
	if err != nil {
		return page{}, noPermission(err)
	}
	r.Prefix = prefix
	l := newListing(s, r)
	if err := l.ask(); err != nil {
		return page{}, err
	}
	p := l.cut()
	doubtful := l.merge(&p)
	err = dropAbsent(s, &p, doubtful)
	s.rewind.apply(&p, &r)
	return p, err
}

// dropAbsent takes those of some keys of a page out that are not there: not all owners have them.
func dropAbsent(s *session, p *page, doubtful []int) error {
	defer s.batch.Reset()
	for some := range slices.Chunk(doubtful, command.MaxArgs) {
		s.batch.Reset()
		for _, i := range some {
			s.env.Submit(events.OpGet, events.Request{Key: p.keys[i], Head: true})
		}
		s.batch.Wait()
		for question, i := range some {
			a, err := s.env.Outcome(question)
			if err != nil {
				return err
			}
			if a.Status != events.StatusFound {
				p.keys[i] = nil
			}
		}
	}
	p.keys = slices.DeleteFunc(p.keys, func(key []byte) bool { return key == nil })
	return nil
}

// listing is one page of several nodes.
type listing struct {
	server *Server
	view   *members.View
	names  []string // of the nodes: first those of the map, in its order, unless only this one is asked
	alone  bool     // it is
	r      events.Request
	heard  []listed
	ends   []listed // the last key of each that has more
	failed []error  // why a node did not answer
	count  int64    // of the keys that all have, where they were asked for that
}

// listed is a key that one node has.
type listed struct {
	key   []byte
	place uint32 // in a scan; 0: the order is that of the bytes
	node  int    // index of its name
}

func (a listed) compare(b listed) int {
	return cmp.Or(cmp.Compare(a.place, b.place), bytes.Compare(a.key, b.key))
}

func newListing(s *session, r events.Request) *listing {
	view, self := s.server.node.Members().View(), s.server.node.Name
	l := &listing{server: s.server, view: view, alone: s.ownView, r: r}
	for _, name := range view.Names() {
		wanted := view.Map.Index(name) >= 0 || name == self || slices.Contains(view.Unclean, name)
		if name == self || wanted && !l.alone {
			l.names = append(l.names, name)
		}
	}
	l.failed = make([]error, len(l.names))
	return l
}

// ask asks all nodes. While keys move to other nodes it does so twice: what one of them had passed on before it was
// asked, the other one has by the second time.
func (l *listing) ask() error {
	l.askEach()
	if !l.alone && !l.view.Over() {
		l.askEach()
	}
	if failures := l.failures(); len(failures) > l.mayMiss() {
		return failures[l.mayMiss()]
	}
	return nil
}

// nodePage is what one node has listed, or why it has not.
type nodePage struct {
	node    int
	answers []events.Answer
	err     error
}

// stragglerWait is how long a node may take after enough others have answered, beside the time that these took.
const stragglerWait = 100 * time.Millisecond

// askEach asks the nodes that have not failed yet. It waits long only for those that the listing cannot do without.
func (l *listing) askEach() {
	pages, waiting, begun := make(chan nodePage, len(l.names)), map[int]bool{}, time.Now()
	for i, name := range l.names {
		if l.failed[i] == nil {
			waiting[i] = true
			l.server.askKeys(name, l.r, func(a []events.Answer, err error) { pages <- nodePage{i, a, err} })
		}
	}
	var giveUp <-chan time.Time
	for len(waiting) > 0 {
		if len(waiting)+len(l.failures()) > l.mayMiss() {
			giveUp = nil
		} else if giveUp == nil {
			giveUp = time.After(stragglerWait + time.Since(begun))
		}
		select {
		case p := <-pages:
			delete(waiting, p.node)
			if l.failed[p.node] = p.err; p.err == nil {
				l.add(p.node, p.answers)
			}
		case <-giveUp:
			for i := range waiting {
				l.failed[i] = coordinator.NoAnswerError(l.names[i], events.OpKeys, &coordinator.NoAnswer{Cause: mux.ErrOverdue})
			}
			return
		}
	}
}

// failures say why nodes have not answered.
func (l *listing) failures() []error {
	return slices.DeleteFunc(slices.Clone(l.failed), func(err error) bool { return err == nil })
}

// add takes what a node has answered.
func (l *listing) add(node int, answers []events.Answer) {
	last := len(answers) - 1
	l.count += answers[last].Bytes
	for _, a := range answers[:last] {
		key := listed{key: a.Key, node: node}
		if l.r.Scan > 0 {
			key.place = events.ScanPlace(a.Key)
		}
		l.heard = append(l.heard, key)
	}
	if answers[last].More && last > 0 {
		l.ends = append(l.ends, l.heard[len(l.heard)-1])
	}
}

// mayMiss is how many nodes can be done without: more than half of each key's owners must have answered.
func (l *listing) mayMiss() int {
	if l.alone {
		return 0
	}
	least := l.view.Map.Len()
	for _, m := range append([]*placement.Map{l.view.Map}, l.view.Earlier...) {
		copies := max(1, min(int(m.Copies()), m.Len())) // every-match may mean one
		least = min(least, (copies-1)/2)
	}
	return least
}

// cut ends the page where the first node ends that has more: behind it that node's keys are not known.
func (l *listing) cut() page {
	slices.SortFunc(l.heard, listed.compare)
	if len(l.ends) == 0 {
		return page{}
	}
	end := slices.MinFunc(l.ends, listed.compare)
	p := page{next: l.r, more: true}
	if p.next.Scan > 0 {
		p.next.Scan = end.place + 1
		end.key = nil // all keys of its place are known
	} else {
		p.next.After = end.key
	}
	behind := func(k listed) bool { return k.place > end.place || end.place == 0 && k.compare(end) > 0 }
	if i := slices.IndexFunc(l.heard, behind); i >= 0 {
		l.heard = l.heard[:i]
	}
	return p
}

// merge gives the page each key once, and returns which of them may not be there.
func (l *listing) merge(p *page) (doubtful []int) {
	var room [8]int
	for rest := l.heard; len(rest) > 0; {
		key, by := rest[0].key, room[:0]
		for len(rest) > 0 && bytes.Equal(rest[0].key, key) {
			by, rest = append(by, rest[0].node), rest[1:]
		}
		if !l.certain(key, by) {
			doubtful = append(doubtful, len(p.keys))
		}
		p.keys = append(p.keys, key)
	}
	return doubtful
}

// certain reports whether a key is there that some nodes have: all its owners that answer do.
func (l *listing) certain(key []byte, by []int) bool {
	if l.alone || l.view.Over() && l.view.Map.Copies() == 1 {
		return true
	}
	var room [8]int
	owners := l.view.Map.Owners(key, room[:0])
	answered := func(owner int) bool { return l.failed[owner] == nil }
	missing := func(owner int) bool { return answered(owner) && !slices.Contains(by, owner) }
	return !slices.ContainsFunc(owners, missing) && slices.ContainsFunc(owners, answered)
}

// askKeys asks one node for a page of keys. done is called once, maybe before askKeys returns.
func (s *Server) askKeys(name string, r events.Request, done func([]events.Answer, error)) {
	members, now := s.node.Members(), s.node.Clock.Now()
	switch {
	case name == s.node.Name:
		s.node.Do(events.OpKeys, []events.Request{r}, func(answers []events.Answer) {
			done(answers, refused(name, answers))
		})
	case !members.Up(name, now) && !members.Refuses(name, now):
		done(nil, coordinator.NoAnswerError(name, events.OpKeys, &coordinator.NoAnswer{Cause: errDown}))
	default:
		s.pool.Peer(name).Send(events.OpKeys, []events.Request{r}, func(answers []events.Answer, err error) {
			if err != nil {
				done(nil, coordinator.NoAnswerError(name, events.OpKeys, err))
				return
			}
			done(answers, refused(name, answers))
		})
	}
}

var errDown = errors.New("it is down")

// refused is why a node lists nothing.
func refused(name string, answers []events.Answer) error {
	last := &answers[len(answers)-1]
	if last.Code == events.ErrBadRequest { // all that is sent is right
		return fmt.Errorf("%w: %s runs an earlier version, which cannot do that: update it", events.ErrRefused, name)
	}
	return last.Err()
}
