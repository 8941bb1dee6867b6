package index

import (
	"encoding/binary"

	"dht/events"
	"dht/nodes/store/segment"
)

// entry is the state of one key, stored in the [arena]. It never moves while the key exists. The place says where the
// key's line is in the journal. Numbers are little-endian, and the fields have these byte offsets:
//
//	 0  version     16 bytes
//	16  place       file, offset, 3 bytes of size
//	27  flags
//	28  value       a [Ref] into the arena, 0 when the value is empty or only on disk
//	32  value size  21 bits
//	    key size    11 bits
//	36  key
type entry []byte

// lineSize and valueSize are bit masks, and so also the largest sizes that an entry can hold.
const (
	entryHead     = 36        // the bytes before the key
	lineSize      = 1<<24 - 1 // enough, though JSON escapes can make a key and a value six times as long
	valueSizeBits = 21
	valueSize     = 1<<valueSizeBits - 1 // [events.MaxValue] is half of that
)

const (
	flagDeleted byte = 1 << iota // a tombstone
	flagExpires                  // has an expiry time in Index.expiry
	flagListed                   // live: counted, and shown in listings
	flagAdded                    // a new key that ordered listings lack so far; see added.go
	flagWritten                  // its [events.Record.Written] is in Index.writes
)

func (e entry) version() events.Version     { return events.Version(e[:16]) }
func (e entry) setVersion(v events.Version) { copy(e, v[:]) }

func (e entry) word(at int) uint32       { return binary.LittleEndian.Uint32(e[at:]) }
func (e entry) setWord(at int, n uint32) { binary.LittleEndian.PutUint32(e[at:], n) }

func (e entry) place() segment.Place {
	return segment.Place{File: e.word(16), Off: e.word(20), Size: e.word(24) & lineSize}
}

func (e entry) setPlace(p segment.Place) {
	e.setWord(16, p.File)
	e.setWord(20, p.Off)
	// The flags are the highest byte of this word, and must be kept.
	e.setWord(24, p.Size&lineSize|uint32(e.flags())<<24)
}

func (e entry) value() Ref           { return Ref(e.word(28)) }
func (e entry) setValue(r Ref)       { e.setWord(28, uint32(r)) }
func (e entry) valueSize() int       { return int(e.word(32) & valueSize) }
func (e entry) setValueSize(n int)   { e.setWord(32, e.word(32)&^valueSize|uint32(n)) }
func (e entry) keySize() int         { return int(e.word(32) >> valueSizeBits) }
func (e entry) key() []byte          { return e[entryHead : entryHead+e.keySize()] }
func (e entry) has(flag byte) bool   { return e[27]&flag != 0 }
func (e entry) flags() byte          { return e[27] }
func (e entry) setFlags(flags byte)  { e[27] = flags }
func (e entry) inMemory() bool       { return e.value() != 0 || e.valueSize() == 0 }
func (e entry) liveBytes() (n int64) { return int64(e.keySize() + e.valueSize()) }

// setKey is for a new entry: it also resets the value size, which shares a word with the key size.
func (e entry) setKey(key []byte) {
	e.setWord(32, uint32(len(key))<<valueSizeBits)
	copy(e[entryHead:], key)
}
