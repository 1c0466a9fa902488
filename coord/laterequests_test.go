package coord

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
)

// afterClaim calls a function once, after the store has executed a claim.
type afterClaim struct {
	kv.Store
	once sync.Once
	do   func()
}

func (s *afterClaim) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	res, err := s.Store.Txn(ctx, t)
	if err == nil && res.Succeeded && len(t.Success) > 0 && t.Success[0].Kind == kv.OpPut && strings.Contains(string(t.Success[0].Key), "/claims/") {
		s.once.Do(s.do)
	}
	return res, err
}

// Worker A is cut off just after its claim.
func TestWorkDoesNotStartLostJob(t *testing.T) {
	for name, delay := range map[string]time.Duration{"partition only": 0, "late response": 8 * time.Second} {
		t.Run(name, func(t *testing.T) {
			onCluster(t, 3, func(t *testing.T, c *concordtest.Cluster) {
				ctx, cancel := context.WithCancel(t.Context())
				var group sync.WaitGroup
				defer group.Wait()
				defer cancel()
				leader := c.Leader()
				cutOff := (leader + 1) % 3
				opts := []Option{TTL(5 * time.Second), Logger(slog.New(slog.DiscardHandler))}
				a := NewQueue(&afterClaim{Store: c.Node(cutOff), do: func() {
					c.Partition([]int{cutOff})
					time.Sleep(delay)
				}}, "q", opts...)
				b := NewQueue(c.Node(leader), "q", opts...)
				var runsAtB atomic.Bool
				group.Go(func() {
					_ = a.Work(ctx, func(ctx context.Context, j *Job) error {
						if alive, lost := ctx.Err() == nil, context.Cause(j.Lock().Context()); lost != nil {
							t.Errorf("%s: A starts a lost job; its context is live: %t; B runs the job: %t; lock: %v", name, alive, runsAtB.Load(), lost)
						}
						return nil
					})
				})
				time.Sleep(time.Second)
				if _, err := b.Add(ctx, nil); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Second)
				group.Go(func() {
					_ = b.Work(ctx, func(ctx context.Context, _ *Job) error {
						runsAtB.Store(true)
						<-ctx.Done()
						return nil
					})
				})
				time.Sleep(20 * time.Second)
				c.Heal()
				time.Sleep(5 * time.Second)
			})
		})
	}
}

// The leader fails during one Acquire. Later calls with the same, healthy lease must work.
func TestOwnLeaseIsUsableAfterElection(t *testing.T) {
	onCluster(t, 3, func(t *testing.T, c *concordtest.Cluster) {
		ctx, leader := t.Context(), c.Leader()
		var armed atomic.Bool
		var writes atomic.Int64
		s := &hookStore{Store: c.Node((leader + 1) % 3), before: func(txn *kv.Txn) {
			if !txn.ReadOnly() {
				writes.Add(1)
			}
			if armed.CompareAndSwap(true, false) {
				c.Partition([]int{leader}, []int{(leader + 1) % 3}, []int{(leader + 2) % 3})
				time.AfterFunc(6*time.Second, c.Heal)
			}
		}}
		lease, err := NewLease(ctx, s, time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		defer lease.Close(ctx)
		armed.Store(true)
		mustRelease(t, mustAcquire(t, s, "deploy", WithLeaseOf(lease)))
		writes.Store(0)
		time.Sleep(time.Minute)
		idle := writes.Load()
		l, err := Acquire(ctx, s, "deploy", WithLeaseOf(lease))
		if err != nil {
			t.Fatalf("one minute and %d cleanup writes later, lease error %v: %v", idle, lease.Context().Err(), err)
		}
		mustRelease(t, l)
		if idle > 0 {
			t.Errorf("got %d writes without a lock, want 0", idle)
		}
	})
}

// echoStore records all writes, and can execute a late copy of the first one.
type echoStore struct {
	kv.Store
	lose   bool // the next write has an unknown outcome
	echoes int  // the number of further writes that this copy precedes
	copies []kv.Txn
}

func (s *echoStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if s.echoes > 0 {
		s.echoes--
		if _, err := s.Store.Txn(ctx, s.copies[0]); err != nil {
			return kv.TxnResult{}, err
		}
	}
	s.copies = append(s.copies, t)
	if s.lose {
		s.lose = false
		return kv.TxnResult{}, kv.ErrTimeout
	}
	return s.Store.Txn(ctx, t)
}

// Late requests of a shared lock must not weaken or end an exclusive lock with the same key.
func TestLateRequestsLeaveTheNextLockOfALease(t *testing.T) {
	for echoes := range 5 {
		onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
			ctx, s := t.Context(), &echoStore{Store: c.Node(0), lose: true}
			lease, err := NewLease(ctx, s, 3*time.Second)
			wantError(t, "NewLease", err, nil)
			mustRelease(t, mustAcquire(t, s, "deploy", WithLeaseOf(lease), Shared()))
			s.echoes = echoes
			l := mustAcquire(t, s, "deploy", WithLeaseOf(lease))
			s.echoes = 0
			for _, late := range s.copies {
				_, err := s.Store.Txn(ctx, late)
				wantError(t, "late copy", err, nil)
			}
			time.Sleep(5 * time.Second)
			wantError(t, "second lock", context.Cause(l.Context()), nil)
			_, err = Acquire(ctx, s.Store, "deploy", Shared(), Try())
			wantError(t, "shared lock of another client", err, ErrHeld)

			mustRelease(t, l)
			_, err = s.Store.Txn(ctx, s.copies[0])
			wantError(t, "late creation", err, nil)
			time.Sleep(5 * time.Second)
			mustRelease(t, mustAcquire(t, s.Store, "deploy", Try()))
		})
	}
}
