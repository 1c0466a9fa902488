package flat

import (
	"encoding/binary"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

const (
	// prefixBytes is the size of the compression flag and the length that precede each gRPC
	// message.
	prefixBytes = 5
	// fullBytes is the size at which a [Batch] of responses is full. It equals the HTTP/2 frame
	// size that gRPC uses.
	fullBytes = 16 << 10
)

// Batch contains several encoded responses of one stream. The server passes a batch to gRPC with
// one call, and the client receives separate responses. For small responses, this needs much less
// CPU time than one call of SendMsg per response.
type Batch struct {
	data      []byte // gRPC messages with their prefixes
	responses int
	// Consecutive responses usually have the same header, which is then encoded only once.
	header        *pb.ResponseHeader
	encodedHeader []byte
}

var batches = sync.Pool{New: func() any { return new(Batch) }}

// NewBatch returns an empty batch. The caller should call Free when it no longer needs the batch.
func NewBatch() *Batch { return batches.Get().(*Batch) }

// Free allows NewBatch to reuse the memory of b.
func (b *Batch) Free() {
	b.Reset()
	batches.Put(b)
}

// Reset removes all responses.
func (b *Batch) Reset() { b.data, b.responses, b.header = b.data[:0], 0, nil }

// Add adds a copy of r. The caller must not modify r.Header afterwards.
func (b *Batch) Add(r Response) {
	if r.Header != b.header {
		b.header, b.encodedHeader = r.Header, appendHeader(b.encodedHeader[:0], r.Header)
	}
	start := len(b.data)
	b.data = append(b.data, make([]byte, prefixBytes)...) // the flag 0 means "not compressed"
	b.data = append(r.appendNumbers(append(b.data, b.encodedHeader...)), r.Encoded...)
	binary.BigEndian.PutUint32(b.data[start+1:], uint32(len(b.data)-start-prefixBytes))
	b.responses++
}

// Len returns the number of responses.
func (b *Batch) Len() int { return b.responses }

// Size returns the number of bytes that gRPC sends for the batch, including the length prefix of
// each message.
func (b *Batch) Size() int { return len(b.data) }

// IsFull reports whether the caller should send b before it adds more responses.
func (b *Batch) IsFull() bool { return len(b.data) >= fullBytes }

// Bytes returns the gRPC messages with their prefixes. The result is valid until b changes.
func (b *Batch) Bytes() []byte { return b.data }
