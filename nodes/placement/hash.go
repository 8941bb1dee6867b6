package placement

import (
	"crypto/md5"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/binary"
	"encoding/hex"
	"math/bits"

	"github.com/zeebo/xxh3"
)

// Hash names one of the hash functions that a rule may use, over the bytes of the key or its [Tag]. They serve only
// for distribution, not for security.
type Hash string

const (
	MD5    Hash = "md5"
	SHA1   Hash = "sha1"
	SHA256 Hash = "sha256"
	SHA512 Hash = "sha512"
	XXH3   Hash = "xxh3" // 64 bits
)

// Hashes returns every hash function that a rule may use.
func Hashes() []Hash { return []Hash{MD5, SHA1, SHA256, SHA512, XXH3} }

// Hex is the hash of key in hexadecimal digits.
func (h Hash) Hex(key []byte) string {
	d := digests{hashInput: key}
	return hex.EncodeToString(d.sum(h))
}

// digests computes each hash of one key at most once, and lazily.
type digests struct {
	key       []byte  // what prefix rules match
	hashInput []byte  // the key, or its tag
	known     [5]bool // which of the following are computed
	md5       [md5.Size]byte
	sha1      [sha1.Size]byte
	sha256    [sha256.Size]byte
	sha512    [sha512.Size]byte
	xxh3      [8]byte
}

// sum returns the hash h of the key.
func (d *digests) sum(h Hash) []byte {
	switch h {
	case MD5:
		if d.first(0) {
			d.md5 = md5.Sum(d.hashInput)
		}
		return d.md5[:]
	case SHA1:
		if d.first(1) {
			d.sha1 = sha1.Sum(d.hashInput)
		}
		return d.sha1[:]
	case SHA256:
		if d.first(2) {
			d.sha256 = sha256.Sum256(d.hashInput)
		}
		return d.sha256[:]
	case SHA512:
		if d.first(3) {
			d.sha512 = sha512.Sum512(d.hashInput)
		}
		return d.sha512[:]
	}

	if d.first(4) {
		binary.BigEndian.PutUint64(d.xxh3[:], xxh3.Hash(d.hashInput))
	}
	return d.xxh3[:]
}

// first reports whether hash number i is yet to be computed, and marks it as computed.
func (d *digests) first(i int) bool {
	first := !d.known[i]
	d.known[i] = true
	return first
}

// residue is the hash of the key, read as one big number, modulo m.
func (d *digests) residue(h Hash, m uint64) uint64 {
	sum := d.sum(h)
	// For a power of two, the last bits are the remainder.
	if m&(m-1) == 0 {
		return binary.BigEndian.Uint64(sum[len(sum)-8:]) & (m - 1)
	}

	// Otherwise divide eight bytes at a time, carrying the remainder.
	var rem uint64
	if odd := len(sum) % 8; odd != 0 { // SHA-1 has 20 bytes
		rem = uint64(binary.BigEndian.Uint32(sum)) % m
		sum = sum[odd:]
	}
	for ; len(sum) > 0; sum = sum[8:] {
		rem = bits.Rem64(rem, binary.BigEndian.Uint64(sum), m)
	}
	return rem
}
