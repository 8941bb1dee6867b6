package index

import (
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"slices"
)

// valueArena holds the cached values. Unlike an [arena], it returns freed memory to the system. Values are rounded up
// to a size class, and each class has its own pages, which are divided into pieces of equal size. A piece holds the Ref
// of its owner, followed by the value. The owner is the entry that the value belongs to.
//
// Invariants:
//   - The pieces of a size class have no gaps: the last one moves into the place of one that is released.
//   - A piece begins with the Ref of its entry, so that the entry can be updated when the piece moves.
//   - Beyond its pieces, a class holds about maxSlack bytes at most.
type valueArena struct {
	pages   [][]byte // nil where a page has been returned
	classes [classes]valueClass
	count   int   // pieces in use
	used    int64 // their size
	limit   int   // page limit; 0 means maxPages
	newPage func() ([]byte, error)
}

// valueClass is the pieces of one size.
type valueClass struct {
	pages []int // indexes into valueArena.pages
	size  int   // of a piece
	count int   // pieces in use
	peak  int   // the highest count since memory was last returned
}

const (
	ownerSize = 4 // the Ref at the start of a piece
	// maxSlack keeps a class that shrinks and grows in turn from making a system call each time.
	maxSlack = 64 << 10
)

// valueClassOf returns the class for values of n bytes, and the size of its pieces.
func valueClassOf(n int) (index, size int) {
	index, size = classOf(n)
	return index, ownerSize + size
}

// ref returns the address of the value in the ith piece.
func (c *valueClass) ref(i int) Ref {
	perPage := pageSize / c.size
	return Ref(c.pages[i/perPage]*pageRefs + (i%perPage*c.size+ownerSize)/unit)
}

// at returns the memory from the value r to the end of its page.
func (a *valueArena) at(r Ref) []byte { return a.pages[r/pageRefs][r%pageRefs*unit:] }

// piece is like at, but begins with the owner.
func (a *valueArena) piece(r Ref) []byte { return a.at(r - ownerSize/unit) }

// owner returns the entry that the value r belongs to.
func (a *valueArena) owner(r Ref) Ref { return Ref(binary.LittleEndian.Uint32(a.piece(r))) }

// add stores a copy of the value of the entry owner. It returns 0 if there is no memory.
func (a *valueArena) add(owner Ref, value []byte) Ref {
	i, size := valueClassOf(len(value))
	c := &a.classes[i]
	c.size = size
	if c.count == len(c.pages)*(pageSize/size) && !a.addPage(c) {
		return 0
	}

	r := c.ref(c.count)
	c.count++
	c.peak = max(c.peak, c.count)
	a.count++
	a.used += int64(size)

	binary.LittleEndian.PutUint32(a.piece(r), uint32(owner))
	copy(a.at(r), value)
	return r
}

// addPage adds a page to c, and reports whether there was one.
func (a *valueArena) addPage(c *valueClass) bool {
	n := slices.IndexFunc(a.pages, func(page []byte) bool { return page == nil })
	if n < 0 {
		n = len(a.pages)
	}
	atLimit := a.limit > 0 && n == a.limit
	if n == maxPages || atLimit {
		return false
	}

	page, err := a.newPage()
	if err != nil {
		return false
	}
	if n == len(a.pages) {
		a.pages = append(a.pages, nil)
	}
	a.pages[n] = page
	c.pages = append(c.pages, n)
	return true
}

// release frees the value r, which has n bytes. It returns the entry whose value has moved to r, or 0.
func (a *valueArena) release(r Ref, n int) (moved Ref) {
	i, size := valueClassOf(n)
	c := &a.classes[i]
	c.count--
	a.count--
	a.used -= int64(size)

	// Close the gap with the last piece of the class.
	if last := c.ref(c.count); last != r {
		copy(a.piece(r), a.piece(last)[:size])
		moved = a.owner(r)
	}
	if (c.peak-c.count)*size > maxSlack {
		a.trim(c)
	}
	return moved
}

// trim returns the memory that follows the last piece of c.
func (a *valueArena) trim(c *valueClass) {
	perPage := pageSize / c.size
	needed := (c.count + perPage - 1) / perPage
	for _, n := range c.pages[needed:] {
		_ = freePage(a.pages[n]) // a failure only wastes memory
		a.pages[n] = nil
	}
	c.pages = c.pages[:needed]

	if rest := c.count % perPage; rest > 0 {
		discardFrom(a.pages[c.pages[needed-1]], rest*c.size)
	}
	c.peak = c.count
}

// randomOwner returns the entry of a random value. There must be one.
func (a *valueArena) randomOwner() Ref {
	n := rand.IntN(a.count)
	i := 0
	for ; n >= a.classes[i].count; i++ {
		n -= a.classes[i].count
	}
	return a.owner(a.classes[i].ref(n))
}

func (a *valueArena) close() (err error) {
	for _, page := range a.pages {
		if page != nil {
			err = errors.Join(err, freePage(page))
		}
	}
	a.pages = nil
	return err
}
