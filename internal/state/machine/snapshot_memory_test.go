package machine

import (
	"bytes"
	"errors"
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"

	"github.com/concord-kv/concord/kv"
)

func TestRestoreFreesALargeStateFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m *Machine
		found := make(chan bool, 1)
		m = New(Options{MemoryLimit: 4, Await: func(freed func() bool) {
			go func() {
				_, ok := m.Get([]byte("k"))
				found <- ok
			}()
			synctest.Wait()
			if !freed() || len(found) > 0 || m.Status().Keys != 1 {
				t.Error("the old keys remain, a reader does not wait, or the status is wrong")
			}
		}})
		defer m.Close()
		put := EncodeTxn(nil, &kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Key: []byte("k")}}})
		m.Apply(Position{Index: 1, Term: 1, Now: 1}, [][]byte{put}, make([]any, 1))
		var saved bytes.Buffer
		write, release := m.Snapshot()
		err := write(&saved)
		release()
		if err = errors.Join(err, m.Restore(&saved)); err != nil || !<-found {
			t.Errorf("the reader has not found the key; error: %v", err)
		}
	})
}

// Each goroutine of a restore maps its own pages.
func TestRestoreOnManyCPUsFitsTheLimit(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(32))
	source := New(Options{})
	defer source.Close()
	for i := range uint64(8 << 10) {
		op := kv.Op{Kind: kv.OpPut, Key: fmt.Appendf(nil, "k/%05d", i), Value: make([]byte, 1024)}
		put := EncodeTxn(nil, &kv.Txn{Success: []kv.Op{op}})
		source.Apply(Position{Index: i + 1, Term: 1, Now: 1}, [][]byte{put}, make([]any, 1))
	}
	var saved bytes.Buffer
	write, release := source.Snapshot()
	defer release()
	if err := write(&saved); err != nil {
		t.Fatal(err)
	}
	const limit = 64 << 20
	m := New(Options{MemoryLimit: limit})
	defer m.Close()
	m.LimitRestore()
	if err := m.Restore(&saved); err != nil {
		t.Fatal(err)
	}
	if got, want := m.MemoryBytes(), source.MemoryBytes()+limit/8; got > want {
		t.Errorf("the restored state has %d bytes, want at most %d", got, want)
	}
}
