// Package digest computes the hashes with which a member proves that a client's copy of some keys
// equals its own. The encoding is part of the API; api/extensions.md describes it.
package digest

import (
	"context"
	"crypto/sha256"
	"encoding/binary"

	"github.com/concord-kv/concord/kv"
)

// Sum is the SHA-256 hash of one key, or of a sequence of keys.
type Sum [sha256.Size]byte

// Scope selects the fields of a key that a [Sum] covers. The numbers are those of the API.
type Scope uint64

const (
	// WholeKeys covers the name, the value, the lease, and the revisions of the creation and of the
	// last change.
	WholeKeys Scope = 1
	// OnlyValues covers the name and the value. It is for a copy that does not receive the puts
	// that leave a value unchanged.
	OnlyValues Scope = 2
)

// Of returns the hash of one key. Both APIs define it for their clients, so it must never change.
func Of(k *kv.KeyValue, scope Scope) Sum {
	numbers := binary.BigEndian.AppendUint64(make([]byte, 0, 32), uint64(len(k.Key)))
	if scope == WholeKeys {
		numbers = binary.BigEndian.AppendUint64(numbers, uint64(k.CreateRevision))
		numbers = binary.BigEndian.AppendUint64(numbers, uint64(k.ModRevision))
		numbers = binary.BigEndian.AppendUint64(numbers, uint64(k.Lease))
	}
	h := sha256.New()
	h.Write(numbers)
	h.Write(k.Key)
	h.Write(k.Value)
	return Sum(h.Sum(nil))
}

// OfAll returns the hash of n keys in ascending order. at returns the hash of the key with an
// index.
func OfAll(n int, at func(i int) Sum) Sum {
	h := sha256.New()
	for i := range n {
		sum := at(i)
		h.Write(sum[:])
	}
	return Sum(h.Sum(nil))
}

// Request asks for a [Page] of the keys that a watch selects.
type Request struct {
	// After is the last key of the previous page, or nil for the first page.
	After    []byte
	Revision kv.Revision
	Level    kv.ReadLevel
}

// Page describes consecutive keys. The member chooses their number.
type Page struct {
	Sum  Sum
	Keys int64
	// More is true if further keys follow.
	More bool
}

// Source asks a member for a [Page]. It returns [kv.ErrUnsupported] if the server computes no
// hashes.
type Source func(context.Context, Request) (Page, error)
