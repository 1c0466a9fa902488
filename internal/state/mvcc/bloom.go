package mvcc

import "math/bits"

// bloomFilter quickly rules out keys that have no watcher. It is a Bloom filter with one hash
// function, small enough for the CPU cache; see BenchmarkWatchedPut.
//
// The zero value is empty and has no room for hashes.
type bloomFilter struct {
	words []uint64 // the length is a power of two
	count int
}

// bloomBitsPerHash is the number of bits of the filter per added hash. With 16 bits,
// mayContain returns true for at most 1 of 16 hashes that were not added.
const bloomBitsPerHash = 16

// newBloomFilter returns a Bloom filter that contains the keys of the given map. The filter is
// sized for twice that number of keys.
func newBloomFilter[V any](of map[uint32]V) bloomFilter {
	m := bloomFilter{words: make([]uint64, 1<<bits.Len(uint(len(of)*2*bloomBitsPerHash/64)))}
	for hash := range of { // the order does not change the resulting set
		m.add(hash)
	}
	return m
}

func (m *bloomFilter) full() bool { return m.count >= len(m.words)*64/bloomBitsPerHash }

func (m *bloomFilter) add(hash uint32) {
	m.words[int(hash>>6)&(len(m.words)-1)] |= 1 << (hash & 63)
	m.count++
}

func (m *bloomFilter) mayContain(hash uint32) bool {
	return len(m.words) > 0 && m.words[int(hash>>6)&(len(m.words)-1)]>>(hash&63)&1 != 0
}
