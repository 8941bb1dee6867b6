package events

import (
	"hash/fnv"
	"strconv"
	"strings"
)

// Transaction labels the writes of one transaction of a client, so that an undo can revert all of them or none. It has
// the form "ID.KEYS", followed by "t" if each of those keys had or has a TTL. The node that commits the transaction
// appends it to the operation of each write's [Author], after a "~".
//
// Locks could not serve instead. Keys with one owner commit without them, and unrelated commands commit together.
type Transaction string

const (
	transactionSeparator = "~"
	allExpiring          = "t"
	maxTransaction       = len(transactionSeparator) + 8 + len(".") + 8 + len(allExpiring)
)

// NewTransaction returns the label of a transaction that changes some keys. unique is a version that no other
// transaction uses for its label.
func NewTransaction(unique Version, keys int, isExpiring bool) Transaction {
	const ids = 1 << 41 // 8 digits

	hash := fnv.New64a()
	hash.Write(unique[:])
	label := strconv.FormatUint(hash.Sum64()%ids, 36) + "." + strconv.Itoa(keys)
	if isExpiring {
		label += allExpiring
	}
	return Transaction(label)
}

// Keys returns how many keys t has changed, or 0 if t is empty or malformed.
func (t Transaction) Keys() int {
	_, count, _ := strings.Cut(string(t), ".")
	n, err := strconv.Atoi(strings.TrimSuffix(count, allExpiring))
	if err != nil || n < 2 {
		return 0
	}
	return n
}

// IsLasting reports whether t has changed a key that neither had nor has a TTL.
func (t Transaction) IsLasting() bool { return t != "" && !strings.HasSuffix(string(t), allExpiring) }

// In returns the author of a write that a makes in t.
func (a Author) In(t Transaction) Author {
	a, _ = a.CutTransaction()
	return (a.Operation() + transactionSeparator + Author(t)).As(a.Login())
}

// CutTransaction is the inverse of [Author.In]. It returns a and "" for the author of any other write.
func (a Author) CutTransaction() (Author, Transaction) {
	operation, label, found := strings.CutLast(string(a.Operation()), transactionSeparator)
	if !found || Transaction(label).Keys() == 0 {
		return a, ""
	}
	return Author(operation).As(a.Login()), Transaction(label)
}
