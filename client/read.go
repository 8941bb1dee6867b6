package client

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"iter"

	"dht/events"
	"dht/events/textfile"
)

// ReadItems reads what [Client.Dump] yields, one JSON object a key; or plain dictionaries, JSON objects of texts:
// {"key":"value", …}. An object that has a key or key64 is a dump's, and has nothing that a dump's has not; any other
// is a dictionary. They follow each other, or are the elements of an array. It also reads what Consul, etcd and
// redis-dump export, and tables (CSV) with the columns key and value.
//
// Nothing is yielded of an object that is none of these, nor of records: dictionaries that have a name of the one
// before. Errors name the line and are [events.ErrBadRequest].
func ReadItems(r io.Reader) iter.Seq2[Item, error] {
	return read(r, nil, func() parser { return (&itemParser{}).items })
}

// ReadObjects reads JSON objects, and yields each as it is written, under the key that stands in its field of that
// name: a text, or a number as it is written. Of a table it yields each row as an object of texts. Errors are those of
// [ReadItems].
func ReadObjects(r io.Reader, name string) iter.Seq2[Item, error] {
	return read(r, &name, func() parser {
		return func(raw []byte) ([]Item, error) { return wholeObject(name, raw) }
	})
}

// parser makes items of one JSON object.
type parser func(raw []byte) ([]Item, error)

// source is a text with items.
type source interface {
	// next are those of the next object or row; behind the last one the error is io.EOF.
	next() ([]Item, error)
	// place is the line on which that begins.
	place() int
	// waits reports whether another one is there already.
	waits() bool
}

// errRecords says that an object is a record, and so is the one before, which [read] has not yielded yet.
type errRecords struct{ error }

// readAhead is how much of a text is there at once, where the file has it. A first object that ends just there is
// yielded before the next one can show what it is.
const readAhead = 64 << 10

// read reads a table where the first letter does not begin JSON. Its rows are whole objects if they have a key column.
func read(r io.Reader, key *string, parse func() parser) iter.Seq2[Item, error] {
	return func(yield func(Item, error) bool) {
		text := &watched{Reader: r}
		decoded, err := textfile.NewReader(text, "")
		if err != nil {
			yield(Item{}, err)
			return
		}
		buffered := bufio.NewReaderSize(decoded, readAhead)
		in := source(&objects{in: buffered, line: 1, parse: parse()})
		switch firstLetter(buffered) {
		case '{', '[', 0:
		default:
			in = &table{in: buffered, key: key}
		}
		eachItem(in, text, yield)
	}
}

// eachItem yields what an object has when the next one, if it is there, did not show that they are records.
func eachItem(in source, text *watched, yield func(Item, error) bool) {
	all := func(items []Item) bool {
		for _, item := range items {
			if !yield(item, nil) {
				return false
			}
		}
		return true
	}
	for held := []Item(nil); ; {
		items, err := in.next()
		if !errors.As(err, new(errRecords)) && !all(held) || errors.Is(err, io.EOF) {
			return
		}
		if err != nil {
			if text.broken != nil {
				err = fmt.Errorf("read line %d: %w", in.place(), err)
			} else {
				err = fmt.Errorf("%w: line %d: %w", events.ErrBadRequest, in.place(), err)
			}
			yield(Item{}, err)
			return
		}
		if held = nil; in.waits() {
			held = items
		} else if !all(items) {
			return
		}
	}
}

// firstLetter is the first byte that is no blank, 0 where there is none. It stays in the buffer.
func firstLetter(in *bufio.Reader) byte {
	for n := 1; ; n++ {
		some, err := in.Peek(n)
		if err != nil {
			return 0
		}
		if c := some[n-1]; !isBlank(c) {
			return c
		}
	}
}

func isBlank(c byte) bool { return c == ' ' || c == '\t' || c == '\r' || c == '\n' }

// watched remembers why a file cannot be read, which is nobody's request.
type watched struct {
	io.Reader
	broken error
}

func (w *watched) Read(p []byte) (int, error) {
	n, err := w.Reader.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		w.broken = err
	}
	return n, err
}
