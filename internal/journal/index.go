package journal

import (
	"encoding/binary"
	"hash/crc32"
)

// The index of a segment finds the blocks that can contain a key. The lowest 6 bits of the key's
// CRC32C select a bucket. An entry in that bucket consists of the highest 20 bits of the CRC32C,
// and 12 bits for the number of the block.
const (
	indexBuckets = 64
	blockBits    = 12
	// A segment file is full once it has maxBlocks blocks or maxEntries index entries. These limits
	// leave room in the index for finishing a large record.
	maxBlocks  = 3500
	maxEntries = 200_000
	// directorySize is the size in bytes of the bucket table in a segment's hash index. For each
	// bucket, the table contains its end offset and its checksum.
	directorySize = 8 * indexBuckets
)

// index is a hash table that finds the blocks of a segment file that may contain a given key. Its
// buckets are append-only, so a shallow copy of the struct is a consistent snapshot.
type index struct {
	buckets [indexBuckets][]byte
	entries int
}

func hashKey(key []byte) (bucket int, high uint32) {
	sum := crc32.Checksum(key, castagnoli)
	return int(sum % indexBuckets), sum >> blockBits << blockBits
}

// add records that a block contains the key. It returns false if the index is full.
func (x *index) add(key []byte, block int) bool {
	if block >= 1<<blockBits || x.entries >= 4*maxEntries {
		return false
	}
	i, high := hashKey(key)
	entry, bucket := high|uint32(block), x.buckets[i]
	if len(bucket) == 0 || binary.LittleEndian.Uint32(bucket[len(bucket)-4:]) != entry {
		x.buckets[i] = binary.LittleEndian.AppendUint32(bucket, entry)
		x.entries++
	}
	return true
}

// append appends the encoded index to dst: first the buckets, and then a directory with the end
// offset and the checksum of each bucket.
func (x *index) append(dst []byte) []byte {
	directory, end := make([]byte, 0, directorySize), 0
	for _, bucket := range x.buckets {
		dst = append(dst, bucket...)
		end += len(bucket)
		directory = binary.LittleEndian.AppendUint32(directory, uint32(end))
		directory = binary.LittleEndian.AppendUint32(directory, checksum(uint64(end)+1, bucket))
	}
	return append(dst, directory...)
}

// findBlocks searches one bucket of the hash index, and returns the numbers of the blocks that may
// contain a key. The key is identified by the highest 20 bits of its hash (high); see hashKey.
func findBlocks(bucket []byte, high uint32) map[int]bool {
	blocks := map[int]bool{}
	for ; len(bucket) >= 4; bucket = bucket[4:] {
		block := binary.LittleEndian.Uint32(bucket) ^ high // if the high bits are equal, only the block number remains
		if block < 1<<blockBits {
			blocks[int(block)] = true
		}
	}
	return blocks
}
