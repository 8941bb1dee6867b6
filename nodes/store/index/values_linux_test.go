package index

import (
	"bytes"
	"fmt"
	"testing"
)

// Linux fills the memory that it has taken back with zeros.
func TestIndex_ReturnsTheRestOfAPage(t *testing.T) {
	const count, size = 200, 4000
	x := New(0, 0)
	defer x.Close()
	for i := range count {
		x.put(t, fmt.Sprint(i), bytes.Repeat([]byte{0xff}, size))
	}
	for i := 1; i < count; i++ {
		key := fmt.Append(nil, i)
		x.Remove(key, x.Hash(key))
	}

	if held := bytes.Count(x.values.pages[0], []byte{0xff}); held < size || held > 3*maxSlack {
		t.Errorf("the page holds %d bytes for one value of %d", held, size)
	}
}
