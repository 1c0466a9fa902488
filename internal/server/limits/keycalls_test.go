package limits

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/concord-kv/concord/observe"
)

func isRefusal(err error) bool { return errors.Is(rpctypes.Error(err), rpctypes.ErrTooManyRequests) }

func TestWaitingWritesCountWithTheirSize(t *testing.T) {
	l := &Limits{open: newConnTable(), Report: func(observe.Limit) {}}
	l.open.budget.Store(48 << 20)
	var releases []func()
	release, err := l.CountWrite(60_000, 0)
	for ; err == nil && len(releases) < 1000; release, err = l.CountWrite(60_000, 0) {
		releases = append(releases, release)
	}
	if len(releases) != 107 || !isRefusal(err) {
		t.Errorf("got %d writes and then %v, want 107 and a refusal", len(releases), err)
	}
	for _, size := range []int64{smallRequest, 200_000, 1 << 20} {
		if _, err := l.CountWrite(size, 0); err != nil {
			t.Errorf("a write of %d bytes has failed: %v", size, err)
		}
	}
	if _, err := l.CountWrite(200_000, 1000); !isRefusal(err) {
		t.Errorf("a medium transaction that may wait: got %v, want a refusal", err)
	}
	if err := l.BeginKeyCall(nil); err != nil {
		t.Errorf("a read has failed: %v", err)
	}
	for _, release := range releases {
		release()
	}
	if left := l.writeMemory.Load(); left != 0 {
		t.Errorf("%d bytes are still counted", left)
	}
}

func TestTransactionsWaitForTheMemoryOfTheirOperations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &Limits{open: newConnTable(), elements: NewPool(elementMemory)}
		release, err := l.ReserveOps(t.Context(), elementMemory/elementBytes)
		if err != nil {
			t.Fatal(err)
		}
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := l.ReserveOps(short, fewOps); err != nil {
			t.Errorf("a small transaction has failed: %v", err)
		}
		if _, err := l.ReserveOps(short, fewOps+1); !isRefusal(err) {
			t.Errorf("without memory, got %v, want a refusal", err)
		}
		time.AfterFunc(time.Second, release)
		if _, err := l.ReserveOps(t.Context(), fewOps+1); err != nil {
			t.Errorf("a transaction that has waited has failed: %v", err)
		}
	})
}
