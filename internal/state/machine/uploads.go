package machine

import (
	"encoding/binary"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// A value that is too large for one log entry is uploaded first: its pieces are
// proposed as separate commands. Then a transaction refers to the uploaded bytes.

const (
	// PieceBytes is the maximum size of the pieces into which a large value is split for the Raft
	// log. A piece is small enough that writing it does not delay heartbeats.
	PieceBytes = 1 << 20
	// DirectBytes is the maximum size of a transaction that is proposed as a single command. It
	// equals etcd's default request limit. For a larger transaction, the values are first uploaded
	// in pieces. That costs additional log entries, and one more copy of each value.
	DirectBytes = 1536 << 10
	// MaxUploadBytes limits the total size of the large values that are being uploaded in pieces at
	// one time. No single value can be larger either.
	MaxUploadBytes = 512 << 20
	// MaxUploads limits the number of uploads.
	MaxUploads = 1024
	// uploadTimeout is how long an unfinished upload is kept after its latest piece, in
	// milliseconds of [kv.Time].
	uploadTimeout = 60_000
)

// EncodeDiscard encodes a command that cancels the upload of a large value, and discards the pieces
// received so far.
func EncodeDiscard(dst []byte, id UploadID) []byte { return EncodeUploadTxn(dst, &kv.Txn{}, id, 1) }

// ErrUploadIncomplete means that a transaction refers to a large value whose pieces were not all
// uploaded. An upload expires after a minute without a new piece.
var ErrUploadIncomplete = &kv.Error{
	Code:    kv.Unavailable,
	Message: "the upload of a large value is incomplete or has timed out; nothing was done, try again",
}

// UploadID identifies an upload, which sends the values of a large transaction through the Raft log
// in pieces. The member that receives the transaction chooses the ID at random.
type UploadID [16]byte

// Piece describes one part of a large value that is uploaded in parts. Offset is where the part
// starts, and Total is the size of all parts together, both in bytes.
type Piece struct {
	Upload        UploadID
	Offset, Total int64
}

// EncodePiece encodes a command that carries one piece of an upload. Pieces may arrive in any order
// and more than once, but different pieces must not overlap.
func EncodePiece(dst []byte, p Piece, data []byte) []byte {
	dst = append(append(dst, byte(kindUploadPiece), 0), p.Upload[:]...)
	dst = binary.AppendUvarint(dst, uint64(p.Offset))
	dst = binary.AppendUvarint(dst, uint64(p.Total))
	return append(dst, data...)
}

// EncodeUploadTxn encodes the transaction t as a command, but omits each value that has at least
// minBytes bytes. The caller must send the omitted values in the upload with the given ID, in the
// order of [UploadedValues].
//
// Applying the command returns the result of t. It also removes the upload, even if t fails.
func EncodeUploadTxn(dst []byte, t *kv.Txn, id UploadID, minBytes int) []byte {
	dst = appendRequestID(append(dst, byte(kindUploadTxn), 0), len(dst)+1, t.ID)
	dst = append(dst, id[:]...)
	return appendBranches(dst, t, &uploadedValues{minBytes: minBytes})
}

// UploadedValues returns the large values of t, which are sent separately from the transaction. A
// value is large if it has at least minBytes bytes. The order is the one that [EncodeUploadTxn]
// expects.
func UploadedValues(t *kv.Txn, minBytes int) [][]byte {
	var values [][]byte
	for _, ops := range [...][]kv.Op{t.Success, t.Failure} {
		for i := range ops {
			switch op := &ops[i]; {
			case op.Kind == kv.OpTxn:
				values = append(values, UploadedValues(op.Txn, minBytes)...)
			case op.Kind == kv.OpPut && len(op.Value) >= minBytes:
				values = append(values, op.Value)
			}
		}
	}
	return values
}

// uploadedValues helps to encode a transaction whose large values are uploaded in separate log
// entries. Each such value is encoded as its offset in the upload.
type uploadedValues struct {
	// Values of at least this size are uploaded.
	minBytes int
	// The next uploaded value starts here.
	offset int
}

func (m *Machine) runUploadPiece(d *decoder) any {
	id := d.uploadID()
	offset := d.uint()
	total := d.uint()
	if d.err != nil {
		return nil
	}
	if err := m.uploads.add(id, span{offset: offset, data: d.data}, total, m.applied.time); err != nil {
		return err
	}
	m.applied.hash.bytes(id[:])
	m.applied.hash.bytes(d.data)
	m.applied.hash.mix(offset, total)
	return m.headerResult()
}

// span is a range of bytes in an upload.
type span struct {
	offset uint64
	data   []byte
}

func (s span) end() uint64 { return s.offset + uint64(len(s.data)) }

type upload struct {
	id UploadID
	// buf holds the uploaded data. It has its full size from the start, so later pieces cannot run
	// out of space. Received bytes never change, so a snapshot can read them at any time.
	buf []byte
	// spans lists the received ranges of buf, sorted and merged. It is replaced, never modified.
	spans     []span
	lastPiece kv.Time // when the last piece was applied
}

func (u *upload) complete() bool { return len(u.spans) == 1 && len(u.spans[0].data) == len(u.buf) }

// uploads contains the unfinished uploads, sorted by the time of their first piece.
type uploads struct {
	list     []*upload
	reserved uint64 // total size of all uploads in bytes
}

func (s *uploads) find(id UploadID) int {
	return slices.IndexFunc(s.list, func(u *upload) bool { return u.id == id })
}

// add stores one piece of an upload. A duplicate piece only restarts the timeout of the upload.
func (s *uploads) add(id UploadID, piece span, total uint64, now kv.Time) error {
	insideUpload := piece.offset <= total && uint64(len(piece.data)) <= total-piece.offset
	if len(piece.data) == 0 || total > MaxUploadBytes || !insideUpload {
		return kv.Errorf(kv.InvalidArgument, "invalid upload piece of %d bytes at offset %d (upload size %d): "+
			"a piece must be non-empty and inside the upload, and an upload can have at most %d bytes",
			len(piece.data), piece.offset, total, MaxUploadBytes)
	}
	i := s.find(id)
	if i < 0 {
		if len(s.list) >= MaxUploads || s.reserved+total > MaxUploadBytes {
			return kv.ErrTooManyUploads
		}
		i = len(s.list)
		s.list = append(s.list, &upload{id: id, buf: make([]byte, total)})
		s.reserved += total
	}
	u := s.list[i]
	if uint64(len(u.buf)) != total {
		return kv.Errorf(kv.InvalidArgument, "invalid upload piece: total size is %d bytes, but an earlier piece stated %d", total, len(u.buf))
	}
	u.lastPiece = now
	return u.add(piece)
}

func (u *upload) add(piece span) error {
	first, _ := slices.BinarySearchFunc(u.spans, piece.offset, func(s span, offset uint64) int {
		if s.end() < offset {
			return -1
		}
		return 1
	}) // the first span that ends at or after the start of the piece
	// u.spans lists the byte ranges received so far. Merge the new piece with the ranges that touch
	// it, u.spans[first:last], into one range [begin, end).
	begin := piece.offset
	end := piece.end()
	last := first
	if first < len(u.spans) {
		s := u.spans[first]
		if s.offset <= begin && s.end() >= end {
			return nil // added before
		}
		if s.end() == begin {
			begin = s.offset
			last = first + 1
		}
	}
	if last < len(u.spans) {
		s := u.spans[last]
		if s.offset < end {
			return kv.Errorf(kv.InvalidArgument, "invalid upload piece at offset %d: it overlaps another piece", piece.offset)
		}
		if s.offset == end {
			end = s.end()
			last = last + 1
		}
	}
	copy(u.buf[piece.offset:], piece.data)
	u.spans = slices.Replace(slices.Clone(u.spans), first, last, span{offset: begin, data: u.buf[begin:end]})
	return nil
}

// take removes the upload with the given ID, and returns its bytes. It returns nil if the upload
// does not exist or is incomplete.
func (s *uploads) take(id UploadID) []byte {
	i := s.find(id)
	if i < 0 {
		return nil
	}
	u := s.list[i]
	s.remove(i)
	if !u.complete() {
		return nil
	}
	return u.buf
}

func (s *uploads) remove(i int) {
	s.reserved -= uint64(len(s.list[i].buf))
	s.list = slices.Delete(s.list, i, i+1)
}

func (s *uploads) expire(now kv.Time) {
	for i := len(s.list) - 1; i >= 0; i-- {
		if now-s.list[i].lastPiece >= uploadTimeout {
			s.remove(i)
		}
	}
}

// UploadBytes returns how many bytes of the Go heap are held by unfinished uploads. Any goroutine
// may call UploadBytes.
func (m *Machine) UploadBytes() int64 { return m.uploadBytes.Load() }

// copy returns the uploads for a snapshot.
func (s *uploads) copy() []upload {
	all := make([]upload, len(s.list))
	for i, u := range s.list {
		all[i] = *u
	}
	return all
}
