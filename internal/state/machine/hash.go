package machine

import (
	"encoding/binary"
	"math/bits"

	"github.com/concord-kv/concord/kv"
)

// runningHash is a hash over the logical effects of all entries: written and deleted keys
// with their revisions, leases, members, settings, users, request results and uploads.
// Physical compaction and snapshots do not affect it.
//
// The algorithm is based on wyhash (Wang Yi, 2019), which multiplies 64-bit words to
// 128-bit products and combines their halves. Unlike in wyhash, each product also includes
// the previous state, so that a product of zero cannot erase it. The hash detects faults,
// not attacks.
//
// Keys and values are first hashed separately with hashBytes. The processor can then
// compute these hashes in parallel; only the updates of the running hash depend on each
// other.
type runningHash uint64

const ( // the default secrets of wyhash
	secret0 = 0xa0761d6478bd642f
	secret1 = 0xe7037ed1a0b428db
	secret2 = 0x8ebc6af09c88c6e3
	secret3 = 0x589965cc75374cc3
)

// fold adds two words to a hash state.
func fold(state, a, b uint64) uint64 {
	hi, lo := bits.Mul64(a, b^state)
	return hi ^ lo ^ bits.RotateLeft64(state, 29)
}

func (h *runningHash) mix(a, b uint64) {
	*h = runningHash(fold(uint64(*h), a^secret0, b^secret1))
}

func (h *runningHash) bytes(p []byte) { h.mix(hashBytes(p), secret2) }

func (h *runningHash) put(key, value []byte, k *kv.KeyValue) {
	h.mix(hashBytes(key), hashBytes(value))
	h.mix(fold(uint64(k.CreateRevision), uint64(k.ModRevision)^secret0, uint64(k.Version)^secret1),
		fold(uint64(k.Lease), uint64(k.Expires)^secret2, secret3))
}

func hashBytes(p []byte) uint64 {
	s := uint64(len(p)) ^ secret3
	if len(p) >= 64 {
		a := s
		b := s ^ secret1
		c := s ^ secret2
		d := s ^ secret0
		for ; len(p) >= 64; p = p[64:] {
			a = fold(a, word(p[0:])^secret0, word(p[8:]))
			b = fold(b, word(p[16:])^secret1, word(p[24:]))
			c = fold(c, word(p[32:])^secret2, word(p[40:]))
			d = fold(d, word(p[48:])^secret3, word(p[56:]))
		}
		s = fold(a, b, c) ^ bits.RotateLeft64(d, 17)
	}
	for ; len(p) >= 16; p = p[16:] {
		s = fold(s, word(p)^secret1, word(p[8:]))
	}
	if len(p) >= 8 { // the two words may overlap
		s = fold(s, word(p)^secret2, word(p[len(p)-8:]))
	} else if len(p) > 0 {
		last := uint64(0)
		for _, b := range p {
			last = last<<8 | uint64(b)
		}
		s = fold(s, last^secret2, secret3)
	}
	return s
}

func word(p []byte) uint64 { return binary.LittleEndian.Uint64(p) }
