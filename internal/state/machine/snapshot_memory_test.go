package machine

import (
	"bytes"
	"errors"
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
