package etcdapi_test

import (
	"bytes"
	"math"
	"reflect"
	"testing"

	"github.com/concord-kv/concord/internal/api/extension"
)

func itemsOf(b extension.Batch) (all []extension.Item, err error) {
	for item, err := range b.Items() {
		if err != nil {
			return nil, err
		}
		if len(item.Data) == 0 {
			item.Data = nil
		}
		all = append(all, item)
	}
	return all, nil
}

func TestBatchFormat(t *testing.T) {
	items := []extension.Item{{Call: 1, Kind: extension.KindPut, TimeoutMs: 300, Data: []byte("ab")}, {Call: 2, Kind: extension.KindCancel}}
	const want = "\x0a\x0b\x08\x01\x10\x02\x18\xac\x02\x22\x02ab\x0a\x06\x08\x02\x10\x05\x22\x00"
	if got := extension.Batch(nil).Append(items[0]).Append(items[1]); string(got) != want {
		t.Errorf("the encoding is %q, want %q", got, want)
	}
	withLaterField := extension.Batch(want + "\x78\x01")
	if got, err := itemsOf(withLaterField); err != nil || !reflect.DeepEqual(got, items) {
		t.Errorf("decoded %v, error %v; want %v", got, err, items)
	}
}

func TestBatchWithRoomStaysInTheLimit(t *testing.T) {
	for _, size := range []int{0, 1, 100, extension.MaxItemBytes} {
		var b extension.Batch
		for b.HasRoom(size) {
			b = b.Append(extension.Item{Call: math.MaxUint64, Kind: math.MaxUint64, TimeoutMs: math.MaxUint64, Data: bytes.Repeat([]byte("x"), size)})
		}
		if len(b) == 0 || len(b) > extension.MaxBatchBytes {
			t.Errorf("a full message with items of %d bytes has %d bytes, want 1 to %d", size, len(b), extension.MaxBatchBytes)
		}
	}
}

func FuzzExtensionBatch(f *testing.F) {
	f.Add([]byte(extension.Batch(nil).Append(extension.Item{Call: 1, Kind: extension.KindPut, TimeoutMs: 5, Data: []byte("ab")})))
	f.Add([]byte("\x0a\x05\x08"))
	f.Fuzz(func(t *testing.T, data []byte) {
		items, err := itemsOf(data)
		if err != nil {
			return
		}
		var again extension.Batch
		for _, item := range items {
			again = again.Append(item)
		}
		if got, err := itemsOf(again); err != nil || !reflect.DeepEqual(got, items) {
			t.Errorf("after encoding, the items are %v, error %v; want %v", got, err, items)
		}
	})
}
