package coord

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

func TestQueueOrder(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		q := NewQueue(c.Node(0), "mails")
		for i := range 100 { // more than one page
			if _, err := q.Add(t.Context(), []byte(fmt.Sprint(i))); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Microsecond)
		}
		var jobs []*Job
		for i := range 100 {
			j, err := q.Next(t.Context())
			if err != nil || string(j.Data) != fmt.Sprint(i) || j.Attempt != 1 {
				t.Fatalf("job %d: got %+v, error %v", i, j, err)
			}
			jobs = append(jobs, j)
		}
		if err := jobs[0].Return(t.Context()); err != nil {
			t.Fatal(err)
		}
		j, err := q.Next(t.Context())
		if err != nil || j.ID != jobs[0].ID || j.Attempt != 2 || string(j.Data) != "0" {
			t.Errorf("returned job: got %+v, error %v; want the same job with attempt 2", j, err)
		}
		for _, j := range append(jobs[1:], j) {
			if err := j.Done(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		wantError(t, "Done after Return", jobs[0].Done(t.Context()), ErrLost)
		if n, err := q.Len(t.Context()); n != 0 || err != nil {
			t.Errorf("%d jobs remain, error %v", n, err)
		}
	})
}

// Workers wait for a job without polling, and receive the job of a worker whose lease was lost.
func TestQueueRedelivers(t *testing.T) {
	onCluster(t, 3, func(t *testing.T, c *concordtest.Cluster) {
		lost := c.Leader()
		other := c.Node((lost + 1) % 3)
		first := NewQueue(c.Node(lost), "mails")
		if _, err := first.Add(t.Context(), []byte("hello")); err != nil {
			t.Fatal(err)
		}
		j, err := first.Next(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		c.Partition([]int{lost})
		again, err := NewQueue(other, "mails").Next(t.Context())
		if err != nil || again.ID != j.ID || again.Attempt != 2 || again.Lock().Token() <= j.Lock().Token() {
			t.Fatalf("got %+v, error %v; want job %s again", again, err, j.ID)
		}
		if j.Lock().Context().Err() == nil {
			t.Error("two workers have the same job")
		}
		c.Heal()
		c.WaitReady()
		wantError(t, "Done of the first worker", j.Done(t.Context()), ErrLost)
		if err := again.Done(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// A long TTL is for long jobs. It must not let a worker without a job delay the others.
func TestLostIdleWorker(t *testing.T) {
	onCluster(t, 3, func(t *testing.T, c *concordtest.Cluster) {
		lost := (c.Leader() + 1) % 3
		healthy := NewQueue(c.Node(c.Leader()), "mails", TTL(time.Hour))
		ctx, cancel := context.WithTimeout(t.Context(), 2*DefaultTTL)
		var workers sync.WaitGroup
		defer workers.Wait()
		defer cancel()
		workers.Go(func() { _, _ = NewQueue(c.Node(lost), "mails", TTL(time.Hour)).Next(ctx) })
		time.Sleep(time.Second)
		c.Partition([]int{lost})
		workers.Go(func() {
			time.Sleep(time.Second)
			if _, err := healthy.Add(ctx, nil); err != nil {
				t.Error(err)
			}
		})
		j, err := healthy.Next(ctx)
		if err == nil {
			err = j.Done(ctx)
		}
		if err != nil {
			t.Error(err)
		}
	})
}

// TestQueueWork runs workers that fail at random while members are killed. Every job must be
// finished, and only one worker may have a job at any time.
func TestQueueWork(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	onCluster(t, 3, func(t *testing.T, c *concordtest.Cluster) {
		const jobs, workers = 60, 6
		r := rand.New(rand.NewPCG(seed, 0))
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var mu sync.Mutex
		running, finished := map[string]int{}, map[string]bool{}
		work := func(ctx context.Context, j *Job) error {
			mu.Lock()
			defer mu.Unlock()
			running[j.ID]++
			if running[j.ID] > 1 {
				t.Errorf("%d workers have job %s", running[j.ID], j.ID)
			}
			fail, takes := r.IntN(4) == 0, time.Duration(r.IntN(1000))*time.Millisecond
			mu.Unlock()
			retry.Sleep(ctx, takes)
			mu.Lock()
			running[j.ID]--
			if fail {
				return errors.New("random failure")
			}
			finished[string(j.Data)] = true
			return ctx.Err()
		}
		var group sync.WaitGroup
		for i := range workers {
			q := NewQueue(c.Node(i%2), "jobs", Logger(slog.New(slog.DiscardHandler)))
			group.Go(func() { _ = q.Work(ctx, work) })
		}
		q := NewQueue(c.Node(0), "jobs")
		for i := range jobs {
			if i == jobs/2 {
				c.Kill(2) // the other members elect a leader if it was the leader
			}
			for {
				if _, err := q.Add(t.Context(), []byte(fmt.Sprint(i))); err == nil {
					break
				} else if !retry.Temporary(err) {
					t.Fatal(err)
				}
			}
		}
		for {
			n, err := q.Len(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if n == 0 {
				break
			}
			time.Sleep(time.Second)
		}
		cancel()
		group.Wait()
		if len(finished) != jobs {
			t.Errorf("%d of %d jobs were finished", len(finished), jobs)
		}
		if left, err := List(t.Context(), c.Node(0), ""); err != nil || len(left) > 0 {
			t.Errorf("locks remain after the end of the workers: %+v, error %v", left, err)
		}
		synctest.Wait()
	})
}

func TestQueueOfOtherPrograms(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := c.Node(0)
		if _, err := kv.Put(t.Context(), s, "q/jobs/by-hand", "x"); err != nil {
			t.Fatal(err)
		}
		j, err := NewQueue(s, "q").Next(t.Context())
		if err != nil || j.ID != "by-hand" || string(j.Data) != "x" || j.Attempt != 1 {
			t.Fatalf("got %+v, error %v", j, err)
		}
		if err := j.Done(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// A worker receives a job that another worker loses while the worker reads a later page of the
// jobs.
func TestJobIsReturnedBetweenPages(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		q := NewQueue(c.Node(0), "mails")
		var jobs []*Job
		for range claimPage + 1 {
			if _, err := q.Add(t.Context(), nil); err != nil {
				t.Fatal(err)
			}
			j, err := q.Next(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			jobs = append(jobs, j)
		}
		reads := 0
		s := &hookStore{Store: c.Node(0), before: func(x *kv.Txn) {
			if len(x.Compare) > 0 || len(x.Success) != 2 {
				return
			}
			reads++
			if reads == 4 { // the second page while the worker has the lock of the waiting workers
				mustRelease(t, jobs[0].lock)
			}
		}}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		again, err := NewQueue(s, "mails").Next(ctx)
		if err != nil {
			t.Fatalf("the worker did not receive the job: %v", err)
		}
		for _, j := range append(jobs[1:], again) {
			if err := j.Done(t.Context()); err != nil {
				t.Error(err)
			}
		}
	})
}

// failingTxn is a store whose next transaction with a write is replaced by fail.
type failingTxn struct {
	kv.Store
	fail func(kv.Txn) error
}

func (s *failingTxn) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if fail := s.fail; fail != nil && !t.ReadOnly() {
		s.fail = nil
		return kv.TxnResult{}, fail(t)
	}
	return s.Store.Txn(ctx, t)
}

// Another worker can receive a failed job before its previous worker has the response to the move.
func TestJobContextEndsBeforeTheJobMoves(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		s := &failingTxn{Store: c.Node(0)}
		q := NewQueue(s, "mails")
		if _, err := q.Add(ctx, nil); err != nil {
			t.Fatal(err)
		}
		_ = q.Work(ctx, func(work context.Context, j *Job) error { // it returns the error of ctx
			s.fail = func(kv.Txn) error {
				if work.Err() == nil || j.Lock().Context().Err() == nil {
					t.Error("the job moves while the context of its function or its lock is active")
				}
				cancel()
				return kv.ErrTimeout
			}
			return errors.New("the job fails")
		})
	})
}

func TestLockOfJobEndsBeforeTheJobMoves(t *testing.T) {
	moves := map[string]func(*Job, context.Context) error{"return": (*Job).Return, "interrupt": (*Job).Interrupt}
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		for name, move := range moves {
			for attempts := range 2 {
				s := &failingTxn{Store: c.Node(0)}
				q := NewQueue(s, fmt.Sprint(name, attempts), MaxAttempts(attempts))
				if _, err := q.Add(t.Context(), nil); err != nil {
					t.Fatal(err)
				}
				j, err := q.Next(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				s.fail = func(kv.Txn) error {
					if j.Lock().Context().Err() == nil {
						t.Errorf("%s: the job moves while the context of its lock is active", q.name)
					}
					return kv.ErrTimeout
				}
				if err := move(j, j.Lock().Context()); err != nil {
					t.Errorf("%s with the context of the lock: %v", q.name, err)
				}
			}
		}
	})
}

// A worker can tie its context to the lock of its job in another goroutine.
func TestResultOfJobOutlivesTheWorkersContext(t *testing.T) {
	ends := map[string]func(*Job, context.Context) error{"done": (*Job).Done, "return": (*Job).Return, "interrupt": (*Job).Interrupt}
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		for name, end := range ends {
			s := &failingTxn{Store: c.Node(0)}
			q := NewQueue(s, name)
			_, err := q.Add(t.Context(), nil)
			wantError(t, "Add", err, nil)
			j, err := q.Next(t.Context())
			wantError(t, "Next", err, nil)
			ctx, cancel := context.WithCancel(t.Context())
			context.AfterFunc(j.Lock().Context(), cancel)
			s.fail = func(kv.Txn) error { return kv.ErrTimeout } // the next attempt follows a pause
			wantError(t, name, end(j, ctx), nil)
			cancel()
		}
	})
}

// The first attempt of Done has an unknown outcome, and the second one finds no job.
func TestDoneAfterUnknownOutcome(t *testing.T) {
	for _, want := range []error{nil, ErrLost} {
		for _, compact := range []bool{false, true} {
			onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
				ctx, node := t.Context(), c.Node(0)
				s := &failingTxn{Store: node}
				_, err := NewQueue(node, "q").Add(ctx, nil)
				wantError(t, "Add", err, nil)
				j, err := NewQueue(s, "q").Next(ctx)
				wantError(t, "Next", err, nil)
				s.fail = func(done kv.Txn) error {
					if want == nil {
						_, err = node.Txn(ctx, done)
					} else if _, err = node.Revoke(ctx, j.Lock().Lease().ID()); err == nil {
						other, err := NewQueue(node, "q").Next(ctx)
						wantError(t, "Next of the other worker", err, nil)
						wantError(t, "Return", other.Return(ctx), nil)
					}
					wantError(t, "first attempt", err, nil)
					if compact {
						res, _ := node.Put(ctx, "other", "")
						_, err := node.Compact(ctx, res.Revision)
						wantError(t, "Compact", err, nil)
					}
					return kv.ErrTimeout
				}
				wantError(t, fmt.Sprint("Done with compaction ", compact), j.Done(ctx), want)
			})
		}
	}
}

func TestWorkWaitsForSpace(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		s := &failingTxn{Store: c.Node(0)}
		q := NewQueue(s, "q", Logger(slog.New(slog.DiscardHandler)))
		_, err := q.Add(ctx, nil)
		wantError(t, "Add", err, nil)
		s.fail = func(kv.Txn) error { return kv.ErrNoMemory }
		wantError(t, "Work", q.Work(ctx, func(context.Context, *Job) error { cancel(); return nil }), context.Canceled)
	})
}

// The member of worker A is cut off for four seconds while A claims a job. Worker B receives the
// job meanwhile. B is healthy all the time, so it must keep the job.
func TestFailedClaimLeavesTheClaimOfAnotherWorker(t *testing.T) {
	onCluster(t, 3, func(t *testing.T, c *concordtest.Cluster) {
		ctx, cancel := context.WithCancel(t.Context())
		var group sync.WaitGroup
		defer group.Wait()
		defer cancel()
		leader := c.Leader()
		cutOff := (leader + 1) % 3
		b := NewQueue(c.Node(leader), "q")
		if _, err := b.Add(ctx, nil); err != nil {
			t.Fatal(err)
		}
		var once sync.Once
		a := NewQueue(&hookStore{Store: c.Node(cutOff), before: func(txn *kv.Txn) { // the hook only chooses the moment
			if !txn.ReadOnly() {
				once.Do(func() { c.Partition([]int{cutOff}) })
			}
		}}, "q")
		var second atomic.Pointer[Job]
		group.Go(func() {
			if j, _ := a.Next(ctx); j != nil {
				second.Store(j)
				<-ctx.Done()
				_ = j.Interrupt(ctx)
			}
		})
		time.Sleep(time.Second)
		j, err := b.Next(ctx)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(3 * time.Second)
		c.Heal()
		time.Sleep(3 * time.Second)
		if other := second.Load(); other != nil {
			t.Errorf("A has received the job of B as attempt %d", other.Attempt)
		}
		if lost := context.Cause(j.Lock().Context()); lost != nil {
			t.Errorf("B has lost its job, although its lease has the error %v: %v", j.Lock().Lease().Context().Err(), lost)
		}
		wantError(t, "Done of B", j.Done(ctx), nil)
	})
}

// An operator revokes the lease of a worker once. The job takes 5 s, and its function needs 100 ms
// to stop. The second attempt must finish the job, and no two later attempts may overlap.
func TestWorkerThatLostItsJobLeavesTheNextClaim(t *testing.T) {
	for name, limit := range map[string]int{"no limit": 0, "five attempts": 5} {
		t.Run(name, func(t *testing.T) {
			onCluster(t, 3, func(t *testing.T, c *concordtest.Cluster) {
				ctx, cancel := context.WithCancel(t.Context())
				var group sync.WaitGroup
				defer group.Wait()
				defer cancel()
				var attempts, running, overlaps, finished atomic.Int64
				first := make(chan kv.LeaseID, 1)
				work := func(ctx context.Context, j *Job) error {
					if attempts.Add(1) == 1 {
						first <- j.Lock().Lease().ID()
					}
					defer running.Add(-1)
					if running.Add(1) > 1 && j.Attempt > 2 { // the revocation itself explains one overlap
						overlaps.Add(1)
					}
					if !retry.Sleep(ctx, 5*time.Second) {
						time.Sleep(100 * time.Millisecond)
						return context.Cause(ctx)
					}
					finished.Add(1)
					return nil
				}
				if _, err := NewQueue(c.Node(0), "q").Add(ctx, nil); err != nil {
					t.Fatal(err)
				}
				for i := range 3 {
					q := NewQueue(c.Node(i), "q", MaxAttempts(limit), Logger(slog.New(slog.DiscardHandler)))
					group.Go(func() { _ = q.Work(ctx, work) })
					time.Sleep(500 * time.Millisecond)
				}
				if _, err := c.Node(2).Revoke(ctx, <-first); err != nil {
					t.Fatal(err)
				}
				time.Sleep(2 * time.Minute)
				dead, err := c.Node(2).Range(ctx, kv.Range{Key: []byte("q/dead/"), End: kv.Prefix([]byte("q/dead/")), CountOnly: true})
				if err != nil {
					t.Fatal(err)
				}
				if attempts.Load() != 2 || overlaps.Load() != 0 || finished.Load() != 1 {
					t.Errorf("after two minutes: %d attempts, %d overlaps, %d finished, dead letter: %t; want 2, 0, 1, false",
						attempts.Load(), overlaps.Load(), finished.Load(), dead.Count > 0)
				}
			})
		})
	}
}
