package index

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
)

// arena is a slab allocator whose pieces are addressed by 32-bit references, so that the garbage collector has nothing
// to scan. Freed pieces are reused within their size class. A piece can be acquired, that is, set aside before it is
// allocated. The index does that before a record is written, so that indexing it cannot fail once it is durable.
type arena struct {
	pages   [][]byte
	classes [classes]class
	used    int64 // bytes handed out, in whole pieces
	limit   int   // page limit; 0 means maxPages
	newPage func() ([]byte, error)
}

// ErrFull reports that there is no memory for more keys.
var ErrFull = errors.New("there is no memory for more keys")

// Ref is the address of a piece in an arena. 0 is nil.
type Ref uint32

// class is the free pieces of one size.
type class struct {
	free  Ref // head of the free list, which is linked through the pieces
	fresh Ref // the next piece never used
	left  int // how many of those remain in the page
	idle  int // length of the free list

	acquired int // acquired pieces, out of left + idle
}

// maxPages is as many pages as a Ref can address, but only 512 on a 32-bit machine.
//
// Up to the size fine, there is one size class for each unit. From there to maxPiece the size doubles five times, with
// eight classes for each doubling. Class 0 is unused.
const (
	pageSize = 1 << 20
	unit     = 4 // pieces begin at multiples of it
	pageRefs = pageSize / unit
	maxPages = min((1<<32)/pageRefs, 1<<(bits.UintSize-23)) // 512 where addresses have 32 bits
	maxPiece = 8 << 10
	fine     = 256 // up to here sizes rise by units, then by eighths
	classes  = fine/unit + 1 + 8*5
)

// classOf returns the class of pieces of n bytes, and their true size.
func classOf(n int) (index, size int) {
	if n <= fine {
		units := max(1, (n+unit-1)/unit)
		return units, units * unit
	}
	// Each doubling above fine has eight classes. For example, 300 bytes round up to 320, the second step of 32 above
	// 256. The result counts the fine classes, eight for each lower doubling, and the steps within this one.
	octave := bits.Len(uint(n-1)) - 1 // n is in (1<<octave, 2<<octave]
	step := 1 << (octave - 3)
	steps := (n - 1<<octave + step - 1) / step
	return fine/unit + 8*(octave-bits.Len(fine)+1) + steps, 1<<octave + steps*step
}

// sameClass reports whether sizes n and m share a size class. Zero matches only zero.
func sameClass(n, m int) bool {
	i, _ := classOf(n)
	k, _ := classOf(m)
	return i == k && n > 0 == (m > 0)
}

// alloc returns a piece of at least n bytes, up to maxPiece. Its content is undefined. It does not fail if the piece
// was acquired.
func (a *arena) alloc(n int) (Ref, error) {
	i, size := classOf(n)
	c := &a.classes[i]
	if c.idle == 0 && c.left == 0 {
		if err := a.addPage(c, size); err != nil {
			return 0, err
		}
	}
	a.used += int64(size)
	if c.idle > 0 {
		r := c.free
		c.free = Ref(binary.LittleEndian.Uint32(a.at(r)))
		c.idle--
		return r, nil
	}
	return c.take(size), nil
}

// take takes a piece that was never used.
func (c *class) take(size int) Ref {
	r := c.fresh
	c.fresh += Ref(size / unit)
	c.left--
	return r
}

// acquire sets aside a piece of n bytes, if there is one without a new page.
func (a *arena) acquire(n int) bool {
	i, _ := classOf(n)
	c := &a.classes[i]
	if c.idle+c.left <= c.acquired {
		return false
	}
	c.acquired++
	return true
}

// grow ensures that a piece of n bytes is available to acquire.
func (a *arena) grow(n int) error {
	i, size := classOf(n)
	c := &a.classes[i]
	if c.idle+c.left > c.acquired {
		return nil
	}
	return a.addPage(c, size)
}

// releaseAcquired gives back the acquired pieces that are still unused.
func (a *arena) releaseAcquired() {
	for i := range a.classes {
		a.classes[i].acquired = 0
	}
}

// addPage adds a page to a size class. The rest of its previous page goes to the free list.
func (a *arena) addPage(c *class, size int) error {
	n := len(a.pages)
	atLimit := a.limit > 0 && n == a.limit
	if n == maxPages || atLimit {
		return fmt.Errorf("%w: they take %d MiB, which is the limit", ErrFull, n*pageSize>>20)
	}
	page, err := a.newPage()
	if err != nil {
		return fmt.Errorf("%w: %w", ErrFull, err)
	}
	for c.left > 0 {
		a.free(c, c.take(size))
	}
	c.fresh = Ref(len(a.pages) * pageRefs)
	c.left = pageSize / size
	if c.fresh == 0 { // 0 is none
		c.fresh = Ref(size / unit)
		c.left--
	}
	a.pages = append(a.pages, page)
	return nil
}

// release gives back a piece that alloc(n) returned.
func (a *arena) release(r Ref, n int) {
	i, size := classOf(n)
	c := &a.classes[i]
	a.used -= int64(size)
	a.free(c, r)
}

func (a *arena) free(c *class, r Ref) {
	binary.LittleEndian.PutUint32(a.at(r), uint32(c.free))
	c.free = r
	c.idle++
}

// at is the piece r, and what follows it in its page.
func (a *arena) at(r Ref) []byte { return a.pages[r/pageRefs][r%pageRefs*unit:] }

func (a *arena) close() (err error) {
	for _, p := range a.pages {
		err = errors.Join(err, freePage(p))
	}
	a.pages = nil
	return err
}
