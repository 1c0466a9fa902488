package extension

import (
	"errors"
	"iter"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"
)

// CombinedMethod is the method of [KVStream] that carries many calls at the same time.
const CombinedMethod = "/" + KVStream + "/Combined"

// Limits of a stream of [CombinedMethod].
const (
	// MaxBatchBytes is the maximum size of a message in both directions.
	MaxBatchBytes = 16 << 10
	// MaxItemBytes is the maximum size of the data of an item that Concord sends.
	MaxItemBytes = 8 << 10
	// MaxCombinedCalls is the number of calls that the server executes at the same time.
	MaxCombinedCalls = 4096
)

// ItemKind is the enum Item.Kind of api/kvstream.proto.
type ItemKind uint64

// The kinds of items. Clients send the first five.
const (
	KindRange ItemKind = iota + 1
	KindPut
	KindDeleteRange
	KindTxn
	KindCancel
	KindResponse
	KindStatus
	KindPart
)

// CombinedKinds maps methods of etcd's service KV to the kinds of their requests.
var CombinedKinds = map[string]ItemKind{
	"/etcdserverpb.KV/Range": KindRange, "/etcdserverpb.KV/Put": KindPut,
	"/etcdserverpb.KV/DeleteRange": KindDeleteRange, "/etcdserverpb.KV/Txn": KindTxn,
}

// Item is the message Item of api/kvstream.proto. Generated code would decode all items of a message at
// once, into memory that no limit counts.
type Item struct {
	Call      uint64
	Kind      ItemKind
	TimeoutMs uint64
	Data      []byte
}

// Field numbers of the messages Batch and Item.
const (
	fieldItems                                       protowire.Number = 1
	fieldCall, fieldKind, fieldTimeoutMs, fieldBytes protowire.Number = 1, 2, 3, 4
)

// maxItemOverhead is the maximum encoded size of an item without its data.
const maxItemOverhead = 48

// Batch is the encoded message Batch.
type Batch []byte

// HasRoom reports whether an item with this many bytes of data fits into b.
func (b Batch) HasRoom(bytes int) bool { return len(b)+maxItemOverhead+bytes <= MaxBatchBytes }

// Append appends an item to b.
func (b Batch) Append(item Item) Batch {
	var room [maxItemOverhead]byte
	head := protowire.AppendVarint(protowire.AppendTag(room[:0], fieldCall, protowire.VarintType), item.Call)
	head = protowire.AppendVarint(protowire.AppendTag(head, fieldKind, protowire.VarintType), uint64(item.Kind))
	if item.TimeoutMs != 0 {
		head = protowire.AppendVarint(protowire.AppendTag(head, fieldTimeoutMs, protowire.VarintType), item.TimeoutMs)
	}
	head = protowire.AppendVarint(protowire.AppendTag(head, fieldBytes, protowire.BytesType), uint64(len(item.Data)))
	b = protowire.AppendVarint(protowire.AppendTag(b, fieldItems, protowire.BytesType), uint64(len(head)+len(item.Data)))
	return append(append(b, head...), item.Data...)
}

// Message returns a message whose encoding is b. It shares the memory of b.
func (b Batch) Message() proto.Message {
	m := new(emptypb.Empty)
	m.ProtoReflect().SetUnknown([]byte(b))
	return m
}

// ReceiveBatch returns the next message of a stream.
func ReceiveBatch(stream interface{ RecvMsg(any) error }) (Batch, error) {
	m := new(emptypb.Empty)
	err := stream.RecvMsg(m)
	return Batch(m.ProtoReflect().GetUnknown()), err
}

var errMalformed = errors.New("a message with combined calls is malformed")

// Items returns the items of b, and ends with an error if b is malformed. Their data shares the memory of b.
func (b Batch) Items() iter.Seq2[Item, error] {
	return func(yield func(Item, error) bool) {
		for rest := []byte(b); len(rest) > 0; {
			var f field
			if f, rest = consumeField(rest); f.number == 0 {
				yield(Item{}, errMalformed)
				return
			}
			if f.number != fieldItems || f.kind != protowire.BytesType {
				continue
			}
			if item, err := parseItem(f.bytes); !yield(item, err) || err != nil {
				return
			}
		}
	}
}

func parseItem(b []byte) (item Item, err error) {
	for len(b) > 0 {
		var f field
		f, b = consumeField(b)
		switch integer := f.kind == protowire.VarintType; {
		case f.number == 0:
			return Item{}, errMalformed
		case f.number == fieldCall && integer:
			item.Call = f.integer
		case f.number == fieldKind && integer:
			item.Kind = ItemKind(f.integer)
		case f.number == fieldTimeoutMs && integer:
			item.TimeoutMs = f.integer
		case f.number == fieldBytes && f.kind == protowire.BytesType:
			item.Data = f.bytes
		}
	}
	return item, nil
}

type field struct {
	number  protowire.Number // 0 if the field is malformed
	kind    protowire.Type
	integer uint64
	bytes   []byte
}

func consumeField(b []byte) (f field, rest []byte) {
	var n int
	if f.number, f.kind, n = protowire.ConsumeTag(b); n < 0 {
		return field{}, nil
	}
	switch b = b[n:]; f.kind {
	case protowire.VarintType:
		f.integer, n = protowire.ConsumeVarint(b)
	case protowire.BytesType:
		f.bytes, n = protowire.ConsumeBytes(b)
	case protowire.StartGroupType: // groups can be nested deeply, and proto3 has none
		n = -1
	default:
		n = protowire.ConsumeFieldValue(f.number, f.kind, b)
	}
	if n < 0 {
		return field{}, nil
	}
	return f, b[n:]
}
