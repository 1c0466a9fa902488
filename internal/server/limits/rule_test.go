package limits

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/kv"
)

func isRefusal(err error) bool { return errors.Is(rpctypes.Error(err), rpctypes.ErrTooManyRequests) }

// fairBudget is the memory of the clients in the tests of this file.
const fairBudget = 64 << 20

func newFairLimits() *Limits {
	l := New(Options{})
	l.open.limitMemory(fairBudget)
	return l
}

// fillShare lets c take all the memory that it can get.
func fillShare(c *Account) {
	for c.fits(CallMemory) {
		c.AddQueued(CallMemory)
	}
}

func TestOnlyThoseAboveTheirShareAreRefused(t *testing.T) {
	for name, load := range map[string]struct{ callers, conns int }{
		"one connection": {1, 1}, "few connections": {1, 4}, "a fleet": {1, 200}, "many callers": {50, 1},
	} {
		l := newFairLimits()
		var heavy []*Account
		for i := range load.callers * load.conns {
			c, _ := connect(l, fmt.Sprint("heavy", i%load.callers))
			heavy = append(heavy, c)
		}
		for isGrowing := true; isGrowing; {
			isGrowing = false
			for _, c := range heavy {
				_, err := c.charge(CallMemory)
				isGrowing = isGrowing || err == nil
			}
		}
		if used := l.open.used.Load(); used < fairBudget*3/4 || used > fairBudget {
			t.Errorf("%s: the load uses %d MiB of %d", name, used>>20, fairBudget>>20)
		}
		if other, _ := connect(l, "light"); !other.fits(600 << 10) {
			t.Errorf("%s: a write of another caller does not fit", name)
		}
		if sibling, _ := connect(l, "heavy0"); len(heavy) < 10 && !sibling.fits(100<<10) {
			t.Errorf("%s: a renewal on another connection of the load does not fit", name)
		}
	}
}

// Among many callers, an equal part of the budget is small.
func TestCallerBelowTheHeaviestIsServedAmongManyLightOnes(t *testing.T) {
	l := newFairLimits()
	for i := range 200 {
		connect(l, fmt.Sprint("light", i))
	}
	heavy, _ := connect(l, "heavy")
	fillShare(heavy)
	if medium, _ := connect(l, "medium"); !medium.fits(1 << 20) {
		t.Error("1 MiB does not fit")
	}
}

// connectIdle opens n connections whose only call has just ended.
func connectIdle(l *Limits, n int) (conns []*Account) {
	for i := range n {
		c, _ := connect(l, fmt.Sprint("idle", i))
		c.SetCalls(0)
		conns = append(conns, c)
	}
	return conns
}

func TestIdleConnectionsAreClosedBeforeARefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFairLimits()
		connectIdle(l, 1000)
		time.Sleep(idleTime)
		c, _ := connect(l, "busy")
		if !c.fits(fairBudget / 2) {
			t.Errorf("half of the budget does not fit beside %d idle connections", l.open.idle.Load())
		}
		fillShare(c)
		if idle, want := l.open.idle.Load(), int64(fairBudget/idleShare/connMemory); idle != want || c.aborted.Load() {
			t.Errorf("%d idle connections remain, want %d; the busy one is closed: %v", idle, want, c.aborted.Load())
		}
	})
}

func TestFastLeakOfConnectionsMakesRoom(t *testing.T) {
	l := newFairLimits()
	connectIdle(l, 1100)
	if c, _ := connect(l, "light"); !c.fits(1 << 20) {
		t.Errorf("1 MiB does not fit beside %d idle connections", l.open.idle.Load())
	}
}

func TestClientsBetweenTwoCallsStayConnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFairLimits()
		pool := connectIdle(l, 200)
		time.Sleep(time.Minute)
		for _, c := range pool {
			c.SetCalls(1)
			c.SetCalls(0)
		}
		time.Sleep(time.Second)
		heavy, _ := connect(l, "heavy")
		fillShare(heavy)
		if closed := len(abortedConns(pool)); closed > 0 {
			t.Errorf("%d connections were closed", closed)
		}
	})
}

// fillWithNewConnections exceeds the budget with busy connections that one caller has just opened.
func fillWithNewConnections(l *Limits) (conns []*Account) {
	for range 100 {
		c, _ := connect(l, "heavy")
		c.opened = time.Now()
		conns = append(conns, c)
	}
	for _, c := range conns {
		c.AddQueued(fairBudget / 100)
	}
	return conns
}

func TestNewConnectionWaitsForTheRoomOfAHeavyCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFairLimits()
		heavy := fillWithNewConnections(l)
		if c, _ := connect(l, "light"); c == nil {
			t.Error("the connection of the light client was refused")
		}
		if !slices.ContainsFunc(heavy, func(c *Account) bool { return c.aborted.Load() }) {
			t.Error("the heavy caller has lost no connection")
		}
	})
}

func TestClientBetweenTwoCallsOutlastsAHeavyCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFairLimits()
		stale := connectIdle(l, 1)[0]
		stale.address++ // so it is the last candidate for closing
		time.Sleep(idleTime)
		light := connectIdle(l, 2)
		fillWithNewConnections(l)
		connect(l, "heavy")
		if light[0].aborted.Load() || light[1].aborted.Load() || !stale.aborted.Load() {
			t.Error("want only the stale connection closed for the heavy caller")
		}
	})
}

func TestIdleConnectionMakesRoomAmongLightCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFairLimits()
		idle := connectIdle(l, 1)[0]
		for i := 0; !l.open.mustClose(connMemory); i++ {
			connect(l, fmt.Sprint("light", i))
		}
		if c, _ := connect(l, "new"); c == nil || !idle.aborted.Load() {
			t.Error("the idle connection has not made room for a new one")
		}
	})
}

func TestCallThatStartsDuringTheSearchKeepsItsConnection(t *testing.T) {
	table := newConnTable()
	conns := newTestConns(t, table, 1, 1)
	conns[0].pendingWrite.abort = func() { conns[1].SetCalls(1) }
	table.closeIdle(2*connMemory, 0)
	if got, want := abortedConns(conns), []int{0}; !slices.Equal(got, want) {
		t.Errorf("the connections %v were closed, want %v", got, want)
	}
}

// startCalls starts n key calls on c. Those that are admitted run until finish is closed.
func startCalls(t *testing.T, c *Account, n int, size int64, finish chan struct{}) (running, refused *atomic.Int64) {
	running, refused = new(atomic.Int64), new(atomic.Int64)
	for i := range n {
		c.SetCalls(i + 1 - int(refused.Load()))
		go func() {
			release, err := c.AdmitCall(t.Context(), KeyCall, size, 0)
			if isRefusal(err) {
				refused.Add(1)
			} else if err == nil {
				running.Add(1)
				<-finish
				release()
			}
		}()
		synctest.Wait()
	}
	return running, refused
}

func TestBurstWaitsOnItsOwnConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size, calls = 16_000, 2000
		l, finish := newFairLimits(), make(chan struct{})
		heavy, _ := connect(l, "one")
		running, refused := startCalls(t, heavy, calls, size, finish)
		if got, want := running.Load(), int64(fairBudget/spareShare/(size+CallMemory)); got != want {
			t.Errorf("%d calls run, want %d", got, want)
		}
		if used := l.open.used.Load(); refused.Load() == 0 || refused.Load() > 500 || used > fairBudget*7/8 {
			t.Errorf("%d calls were refused at %d MiB, want 1 to 500 within the budget", refused.Load(), used>>20)
		}
		light, _ := connect(l, "one")
		if others, _ := startCalls(t, light, 10, size, finish); others.Load() != 10 {
			t.Errorf("%d of 10 calls of another connection run", others.Load())
		}
		close(finish)
		synctest.Wait()
		if ended := running.Load() + refused.Load(); ended != calls {
			t.Errorf("%d of %d calls have ended", ended, calls)
		}
		heavy.Release()
		light.Release()
		table := l.open
		left := []int64{table.used.Load(), table.transient.Load(), table.working.Load(), table.idle.Load(), table.callerCount.Load()}
		if !slices.Equal(left, make([]int64, len(left))) {
			t.Errorf("the counters are %v after the end, want zeros", left)
		}
	})
}

func TestConnectionThatWatchesFillCanStillCall(t *testing.T) {
	l := newFairLimits()
	c, _ := connect(l, "watcher")
	fillShare(c)
	if _, err := c.AdmitCall(t.Context(), KeyCall, 100, 0); err != nil {
		t.Errorf("a small call: %v", err)
	}
	if _, err := c.AdmitCall(t.Context(), KeyCall, 100_000, 0); !isRefusal(err) {
		t.Errorf("a medium call: got %v, want a refusal", err)
	}
}

func TestFewCallsOfManyConnectionsAreRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, finish := newFairLimits(), make(chan struct{})
		defer close(finish)
		var fleet []*Account
		for range 250 {
			c, _ := connect(l, "fleet")
			fleet = append(fleet, c)
		}
		for _, c := range fleet {
			startCalls(t, c, 14, 256, finish)
		}
		if used := l.open.used.Load(); used > fairBudget {
			t.Errorf("the clients use %d MiB of %d", used>>20, fairBudget>>20)
		}
		light, _ := connect(l, "fleet")
		if running, _ := startCalls(t, light, 1, 256, finish); running.Load() != 1 {
			t.Error("the only call of a connection does not run")
		}
	})
}

func TestLightMemberOfBusyFleetRenewsAndUnlocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, finish := newFairLimits(), make(chan struct{})
		defer close(finish)
		var fleet []*Account
		for range 250 {
			c, _ := connect(l, "fleet")
			fleet = append(fleet, c)
		}
		light, _ := connect(l, "fleet")
		for _, c := range fleet {
			startCalls(t, c, 14, 256, finish)
		}
		light.SetCalls(2) // a stream of renewals, and the new call
		if _, err := light.AdmitCall(t.Context(), KindOf("v3lockpb.Lock", "Unlock"), 20, 0); err != nil {
			t.Errorf("unlock: %v", err)
		}
		light.SetCalls(5)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		from := l.identify(ctx, gate.Client{Origin: gate.Origin{Interface: gate.GRPC}})
		if err := l.awaitStream(ctx, light, from, false); err != nil {
			t.Errorf("renewal: %v", err)
		}
	})
}

func TestArrivalsDoNotCloseConnectionsWithAdmittedCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const arriving = fairBudget / 2
		l, finish := New(Options{Clients: Config{ArrivingBytes: arriving}}), make(chan struct{})
		defer close(finish)
		l.open.limitMemory(fairBudget)
		c, _ := connect(l, "one")
		startCalls(t, c, 300, 200_000, finish)
		c.AddQueued(arriving)
		if !l.open.makeRoom(nil) || l.open.limitMemory(fairBudget) > 0 || c.aborted.Load() {
			t.Error("a connection was closed for requests that the server is about to refuse")
		}
		c.NewRequest().set(arriving)
		if closed := l.open.limitMemory(fairBudget); closed != 1 {
			t.Errorf("%d connections were closed above the sum of both limits, want 1", closed)
		}
	})
}

func TestWaitersLeaveRoomForTheCallsThatEndTheirWait(t *testing.T) {
	l := newFairLimits()
	c, _ := connect(l, "locker")
	lock := KindOf("v3lockpb.Lock", "Lock")
	for calls := 1; ; calls++ {
		c.SetCalls(calls)
		release, err := c.AdmitCall(t.Context(), lock, 20, 0)
		if isRefusal(err) {
			break
		}
		release()
		c.beginLasting()
	}
	c.AddQueued(1 << 20) // the keys of the waiters reduce the budget
	if _, err := c.AdmitCall(t.Context(), KindOf("v3lockpb.Lock", "Unlock"), 20, 0); err != nil {
		t.Errorf("an unlock: %v", err)
	}
	if err := c.CheckKeyCall(t.Context()); err != nil {
		t.Errorf("a delete: %v", err)
	}
	overGRPC := l.identify(t.Context(), gate.Client{Origin: gate.Origin{Interface: gate.GRPC}})
	if err := l.awaitStream(t.Context(), c, overGRPC, false); err != nil {
		t.Errorf("a renewal: %v", err)
	}
	if _, err := c.AdmitCall(t.Context(), lock, 20, 0); !isRefusal(err) {
		t.Errorf("a further lock: got %v, want a refusal", err)
	}
}

func TestWatchWaitsForTheEndOfManyTinyCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, finish := newFairLimits(), make(chan struct{})
		c, client := connect(l, "one")
		l.open.working.Add(4) // other connections run calls too
		startCalls(t, c, 5000, 10, finish)
		c.AddQueued(1 << 20)
		time.AfterFunc(time.Second, func() {
			close(finish)
			c.SetCalls(1)
		})
		if _, err := l.AddWatch(t.Context(), client); err != nil {
			t.Errorf("got %v, want a watch after the overload", err)
		}
		time.Sleep(time.Second)
	})
}

func TestWatchWaitsForTheEndOfAnOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, finish := newFairLimits(), make(chan struct{})
		c, client := connect(l, "one")
		startCalls(t, c, 300, 200_000, finish)
		c.AddQueued(1 << 20)
		results := make(chan error, fewCalls+1)
		for range cap(results) {
			go func() {
				_, err := l.AddWatch(t.Context(), client)
				results <- err
			}()
		}
		time.Sleep(time.Minute)
		if ended := len(results); ended != 1 || kv.CodeOf(<-results) != kv.Unavailable {
			t.Errorf("%d watches have ended, want one with an error after which etcd's clients try again", ended)
		}
		close(finish)
		for range fewCalls {
			if err := <-results; err != nil {
				t.Errorf("a watch that has waited: %v", err)
			}
		}
	})
}

func TestCanceledTransactionIsNoOverload(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := New(Options{}).ReserveOps(ctx, fewOps+1); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the error of the context", err)
	}
}

func TestIncompleteLimitRefusesTheHeaviestCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(Options{Clients: Config{ArrivingBytes: 100}})
		var requests []*Source
		for _, user := range []string{"heavy", "heavy", "heavy", "light"} {
			c, _ := connect(l, user)
			requests = append(requests, c.NewRequest())
			requests[len(requests)-1].set(30)
			time.Sleep(time.Millisecond)
		}
		for i, a := range requests {
			if isRefused := a.currentState() == sourceRefused; isRefused != (i == 2) {
				t.Errorf("request %d is refused: %v", i, isRefused)
			}
		}
	})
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

func TestTransactionsWaitOnTheirConnectionForTheirElements(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size, ops, calls = 2000, 128, 200
		c, _ := connect(newFairLimits(), "one")
		var running atomic.Int64
		for range calls {
			go func() {
				if _, err := c.AdmitCall(t.Context(), KeyCall, size, ops); err == nil {
					running.Add(1)
				}
			}()
		}
		synctest.Wait()
		if got, want := running.Load(), int64(fairBudget/spareShare/(size+CallMemory+ops*elementBytes)); got != want {
			t.Errorf("%d transactions run, want %d", got, want)
		}
	})
}

func TestReadsWaitOnTheirConnectionWhileItsResultsLackMemory(t *testing.T) {
	const size, many, results = 100, 200, 1 << 20
	const plain, share = size + CallMemory, fairBudget / spareShare
	for _, test := range []struct {
		name     string
		kind     CallKind
		waiter   string // whose result waits for memory
		others   int64  // further connections with key calls
		calls    int
		wantRuns int64
	}{
		{"many reads", ReadCall, "one", 0, many, fewCalls + (share-fewCalls*plain)/(plain+assumedResult)},
		{"many writes", KeyCall, "one", 0, many, many},
		{"many reads beside a waiting connection", ReadCall, "other", 0, many, many},
		{"few reads in a crowd", ReadCall, "one", 50, 4, 4},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newFairLimits()
				l.open.working.Add(test.others)
				l.Results = NewPool(results)
				l.Results.TryReserve(nil, results)
				conns := map[string]*Account{}
				for _, user := range []string{"one", "other"} {
					conns[user], _ = connect(l, user)
				}
				go func() { _, _ = l.Results.Reserve(t.Context(), conns[test.waiter], results) }()
				var running atomic.Int64
				for range test.calls {
					synctest.Wait()
					go func() {
						if _, err := conns["one"].AdmitCall(t.Context(), test.kind, size, 0); err == nil {
							running.Add(1)
						}
					}()
				}
				synctest.Wait()
				if got := running.Load(); got != test.wantRuns {
					t.Errorf("%d calls run, want %d", got, test.wantRuns)
				}
			})
		})
	}
}
