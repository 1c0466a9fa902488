package extension

import (
	"errors"
	"iter"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"
)

// KVStream is the name of the gRPC service that api/kvstream.proto defines.
const KVStream = "concord.KVStream"

// CombinedMethod is the method of [KVStream] that carries many calls at the same time.
const CombinedMethod = "/" + KVStream + "/Combined"

// Limits of a stream of [CombinedMethod].
const (
	// MaxBatchBytes is the maximum size of a message on a stream of [CombinedMethod]. It applies to
	// both the client and the server.
	MaxBatchBytes = 16 << 10
	// MaxItemBytes limits the data of one [Item], an element of a message on the stream. Concord
	// sends no larger items.
	MaxItemBytes = 8 << 10
	// MaxCombinedCalls is the maximum number of calls that can be in progress on one stream of
	// [CombinedMethod].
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

// CombinedKinds maps each method of etcd's service KV to the [ItemKind] that its requests have on a
// stream of [CombinedMethod].
var CombinedKinds = map[string]ItemKind{
	"/etcdserverpb.KV/Range": KindRange, "/etcdserverpb.KV/Put": KindPut,
	"/etcdserverpb.KV/DeleteRange": KindDeleteRange, "/etcdserverpb.KV/Txn": KindTxn,
}

// Item is a handwritten form of the protobuf message Item in api/kvstream.proto. Generated code
// would decode all items of a batch at once, and would thus bypass the memory limits.
type Item struct {
	Call      uint64
	Kind      ItemKind
	TimeoutMs uint64
	Data      []byte
}

// Field numbers of the messages Batch and Item.
const (
	fieldItems                                       = 1
	fieldCall, fieldKind, fieldTimeoutMs, fieldBytes = 1, 2, 3, 4
)

// maxItemOverhead is the maximum number of bytes that the encoding of an [Item] needs in addition
// to the item's data.
const maxItemOverhead = 48

// Batch is the encoded message Batch.
type Batch []byte

var batchBuffers = sync.Pool{New: func() any { return new([MaxBatchBytes]byte) }}

// NewBatch returns an empty [Batch] with room for MaxBatchBytes bytes.
func NewBatch() Batch { return batchBuffers.Get().(*[MaxBatchBytes]byte)[:0] }

// Free makes the memory of b, which must come from NewBatch, available for other messages.
func (b Batch) Free() { batchBuffers.Put((*[MaxBatchBytes]byte)(b[:MaxBatchBytes])) }

// HasRoom reports whether an item with this many bytes of data fits into b.
func (b Batch) HasRoom(bytes int) bool { return len(b)+maxItemOverhead+bytes <= MaxBatchBytes }

// Append appends an item to b.
func (b Batch) Append(item Item) Batch {
	var room [maxItemOverhead]byte
	head := AppendInteger(room[:0], fieldCall, item.Call)
	head = AppendInteger(head, fieldKind, uint64(item.Kind))
	head = AppendInteger(head, fieldTimeoutMs, item.TimeoutMs)
	head = protowire.AppendVarint(protowire.AppendTag(head, fieldBytes, protowire.BytesType), uint64(len(item.Data)))
	b = protowire.AppendVarint(protowire.AppendTag(b, fieldItems, protowire.BytesType), uint64(len(head)+len(item.Data)))
	return append(append(b, head...), item.Data...)
}

// Message wraps the bytes of b in a protobuf message, without copying them. Marshaling that message
// yields exactly these bytes.
func (b Batch) Message() proto.Message {
	m := new(emptypb.Empty)
	m.ProtoReflect().SetUnknown([]byte(b))
	return m
}

var errMalformed = errors.New("a message with combined calls is malformed")

// Items returns the items of b, and ends with an error if b is malformed. Their data shares the
// memory of b.
func (b Batch) Items() iter.Seq2[Item, error] {
	return func(yield func(Item, error) bool) {
		for rest := []byte(b); len(rest) > 0; {
			var f Field
			rest = f.Consume(rest)
			if f.Tag == Malformed {
				yield(Item{}, errMalformed)
				return
			}
			if f.Tag != BytesField+fieldItems {
				continue
			}
			if item, err := parseItem(f.Bytes); !yield(item, err) || err != nil {
				return
			}
		}
	}
}

func parseItem(b []byte) (item Item, err error) {
	for f := (Field{}); len(b) > 0; {
		switch b = f.Consume(b); f.Tag {
		case Malformed:
			return Item{}, errMalformed
		case IntegerField + fieldCall:
			item.Call = f.Integer
		case IntegerField + fieldKind:
			item.Kind = ItemKind(f.Integer)
		case IntegerField + fieldTimeoutMs:
			item.TimeoutMs = f.Integer
		case BytesField + fieldBytes:
			item.Data = f.Bytes
		}
	}
	return item, nil
}
