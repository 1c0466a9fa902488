package extension

import (
	"bytes"
	"math"
	"reflect"
	"testing"
)

func itemsOf(b Batch) (all []Item, err error) {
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
	items := []Item{{Call: 1, Kind: KindPut, TimeoutMs: 300, Data: []byte("ab")}, {Call: 2, Kind: KindCancel}}
	const want = "\x0a\x0b\x08\x01\x10\x02\x18\xac\x02\x22\x02ab\x0a\x06\x08\x02\x10\x05\x22\x00"
	if got := Batch(nil).Append(items[0]).Append(items[1]); string(got) != want {
		t.Errorf("the encoding is %q, want %q", got, want)
	}
	withLaterField := Batch(want + "\x78\x01")
	if got, err := itemsOf(withLaterField); err != nil || !reflect.DeepEqual(got, items) {
		t.Errorf("decoded %v, error %v; want %v", got, err, items)
	}
}

func TestBatchWithRoomStaysInTheLimit(t *testing.T) {
	for _, size := range []int{0, 1, 100, MaxItemBytes} {
		var b Batch
		for b.HasRoom(size) {
			b = b.Append(Item{Call: math.MaxUint64, Kind: math.MaxUint64, TimeoutMs: math.MaxUint64, Data: bytes.Repeat([]byte("x"), size)})
		}
		if len(b) == 0 || len(b) > MaxBatchBytes {
			t.Errorf("a full message with items of %d bytes has %d bytes, want 1 to %d", size, len(b), MaxBatchBytes)
		}
	}
}

func FuzzBatch(f *testing.F) {
	f.Add([]byte(Batch(nil).Append(Item{Call: 1, Kind: KindPut, TimeoutMs: 5, Data: []byte("ab")})))
	f.Add([]byte("\x0a\x05\x08"))
	f.Fuzz(func(t *testing.T, data []byte) {
		items, err := itemsOf(data)
		if err != nil {
			return
		}
		var again Batch
		for _, item := range items {
			again = again.Append(item)
		}
		if got, err := itemsOf(again); err != nil || !reflect.DeepEqual(got, items) {
			t.Errorf("after encoding, the items are %v, error %v; want %v", got, err, items)
		}
	})
}
