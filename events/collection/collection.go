// Package collection stores a Redis hash, set or sorted set as one JSON value. For example:
//
//	{"$dht":"hash","value":{"name":"Ada","pic":"base64:/wA="}}
//	{"$dht":"set","value":["a","b"]}
//	{"$dht":"zset","value":{"a":"1.5","b":"inf"}}
//
// The type is part of the value, so the store, replication, history and dumps need not know about collections.
package collection

import (
	"bytes"
	"cmp"
	"slices"
)

// Kind is the type of a value, as the TYPE command reports it.
type Kind string

// The kinds of values. Every value that is not a valid collection is a String.
const (
	String    Kind = "string"
	Hash      Kind = "hash"
	Set       Kind = "set"
	SortedSet Kind = "zset"
)

// Valid reports whether a value can have this kind.
func (k Kind) Valid() bool { return k == String || k == Hash || k == Set || k == SortedSet }

// MaxSize is the encoded size beyond which a collection must not grow. It is well below the limit for values, because
// a transaction on several keys stores the old and the new value together.
const MaxSize = 256 << 10

// Element is a field of a hash, or a member of a set or sorted set. Its bytes may alias a stored value, and must not be
// modified.
type Element struct {
	Name  []byte
	Value []byte  // only in a hash
	Score float64 // only in a sorted set; never NaN
}

// Collection holds elements with distinct names. A sorted set is ordered by score and then by name. The other kinds
// keep the order of insertion. It is not safe for concurrent use.
type Collection struct {
	kind     Kind
	elements []Element
	index    map[string]int // positions in elements, by name
	unsorted bool           // sorting is deferred, so that many calls of Put cost one sort
	writes   int            // see [Collection.Writes]
	log      *changeLog     // the changes from which a [LazyValue] rebuilds an earlier state; may be nil

	undoable bool     // since [Collection.Savepoint], only Put has changed c
	undo     []change // for each of those calls of Put, the change that reverts it
}

// New returns an empty collection.
func New(kind Kind) *Collection { return &Collection{kind: kind, index: map[string]int{}} }

// Kind returns the type of c.
func (c *Collection) Kind() Kind { return c.kind }

// Len returns the number of elements.
func (c *Collection) Len() int { return len(c.elements) }

// Writes returns a number that grows whenever an element is put or removed.
func (c *Collection) Writes() int { return c.writes }

// Get returns the element with the given name.
func (c *Collection) Get(name []byte) (e Element, found bool) {
	i, found := c.index[string(name)]
	if !found {
		return Element{}, false
	}
	return c.elements[i], true
}

// Has reports whether an element has the given name.
func (c *Collection) Has(name []byte) bool {
	_, found := c.index[string(name)]
	return found
}

// Rank returns the position of the named element in [Collection.Elements].
func (c *Collection) Rank(name []byte) (rank int, found bool) {
	c.sort()
	rank, found = c.index[string(name)]
	return rank, found
}

// Elements returns all elements in order. The slice is read-only, and valid until c changes.
func (c *Collection) Elements() []Element {
	c.sort()
	return c.elements
}

// Put adds e, or replaces the element with the same name.
func (c *Collection) Put(e Element) {
	if e.Score == 0 {
		e.Score = 0 // Redis drops the sign of a negative zero
	}

	c.logUndo(e.Name)
	c.logChange(change{Element: e})

	c.writes++
	c.unsorted = c.kind == SortedSet
	if i, found := c.index[string(e.Name)]; found {
		c.elements[i] = e
		return
	}
	c.index[string(e.Name)] = len(c.elements)
	c.elements = append(c.elements, e)
}

// Remove removes the named elements, and returns how many existed. Each call may take time proportional to c.Len().
func (c *Collection) Remove(names ...[]byte) int {
	first := len(c.elements) // those before it keep their positions
	for _, name := range names {
		if i, found := c.index[string(name)]; found {
			first = min(first, i)
		}
		c.logChange(change{Name: name, removes: true})
		delete(c.index, string(name))
	}

	// The index has lost the removed names, and the elements have not yet.
	removed := len(c.elements) - len(c.index)
	if removed > 0 {
		c.writes++
		c.undoable = false
		kept := slices.DeleteFunc(c.elements[first:], func(e Element) bool { return !c.Has(e.Name) })
		c.elements = c.elements[:first+len(kept)]
		c.reindex(first)
	}
	return removed
}

// Names returns the names of elements.
func Names(elements []Element) [][]byte {
	names := make([][]byte, len(elements))
	for i, e := range elements {
		names[i] = e.Name
	}
	return names
}

// sort brings a sorted set into order, if a Put may have disturbed it.
func (c *Collection) sort() {
	if c.unsorted && !slices.IsSortedFunc(c.elements, byScore) {
		slices.SortFunc(c.elements, byScore)
		c.reindex(0)
	}
	c.unsorted = false
}

func byScore(a, b Element) int {
	if a.Score != b.Score {
		return cmp.Compare(a.Score, b.Score)
	}
	return bytes.Compare(a.Name, b.Name)
}

func (c *Collection) reindex(from int) {
	for i, e := range c.elements[from:] {
		c.index[string(e.Name)] = from + i
	}
}
