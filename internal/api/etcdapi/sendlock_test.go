package etcdapi

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestTimePassesWhileSendersWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lock := newSendLock()
		var senders sync.WaitGroup
		began := time.Now()
		for range 3 {
			senders.Go(func() {
				lock.Lock()
				defer lock.Unlock()
				if lock.TryLock() {
					t.Error("TryLock has taken a lock that is held")
				}
				time.Sleep(time.Second)
			})
		}
		senders.Wait()
		if took := time.Since(began); took != 3*time.Second || !lock.TryLock() {
			t.Errorf("three senders took %v, want 3s and a free lock", took)
		}
	})
}
