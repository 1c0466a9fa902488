package machine

import (
	"errors"
	"fmt"
	"testing"

	"github.com/concord-kv/concord/kv"
)

// A read-only transaction reserves memory for all its results together, also if each result is
// small.
func TestReserveResultsOfTxn(t *testing.T) {
	m := newTestMachine(t)
	const keys, size = 100, 10 << 10
	var txn kv.Txn
	for i := range keys {
		key := fmt.Appendf(nil, "%03d", i)
		m.mustApply(EncodeTxn(nil, &kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Key: key, Value: make([]byte, size)}}}))
		txn.Success = append(txn.Success, kv.Op{Kind: kv.OpRange, Range: &kv.Range{Key: key}})
	}
	view := m.View()
	defer view.Close()
	var calls int
	var last int64
	txn.Reserve = func(bytes int64) error {
		if bytes <= last {
			t.Errorf("call %d reserves %d bytes after %d, want more", calls, bytes, last)
		}
		calls, last = calls+1, bytes
		return nil
	}
	result, err := view.Txn(&txn)
	if err != nil || len(result.Ops) != keys {
		t.Fatalf("the transaction returned %d results and error %v, want %d results", len(result.Ops), err, keys)
	}
	if last < keys*size*7/8 || calls > 40 {
		t.Errorf("%d calls have reserved %d bytes, want at most 40 calls and at least %d bytes", calls, last, keys*size*7/8)
	}
	rejected := errors.New("no memory")
	txn.Reserve = func(int64) error { return rejected }
	if _, err := view.Txn(&txn); !errors.Is(err, rejected) {
		t.Errorf("error without memory: %v, want %v", err, rejected)
	}
}
