package client_test

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/config"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// idleRate is the number of requests per second of an idle machine of a [fleet].
const idleRate = 1.05

// fleet is a set of machines that each follow and report a configuration, register an instance,
// follow its service, and hold or wait for a lock, all with the default settings.
type fleet struct {
	t        *testing.T
	members  []*busyMember
	machines int
	grants   atomic.Int64
	holders  atomic.Int64
}

// fleetClient counts the leases of a fleet. A machine needs a further one only after a loss.
type fleetClient struct {
	*client.Client
	grants *atomic.Int64
}

func (c fleetClient) Grant(ctx context.Context, g kv.Grant) (kv.LeaseResult, error) {
	c.grants.Add(1)
	return c.Client.Grant(ctx, g)
}

// startFleet starts members that need the given time for a request, and then the machines.
func startFleet(t *testing.T, members, machines int, cost time.Duration, order client.EndpointOrder) *fleet {
	logger := slog.Default()
	slog.SetDefault(slog.New(slog.DiscardHandler))
	t.Cleanup(func() { slog.SetDefault(logger) })
	node := concordtest.Start(t, 1, concord.Timing(time.Second, 5*time.Second)).Node(0)
	if _, err := node.Put(t.Context(), "app/port", "80"); err != nil {
		t.Fatal(err)
	}
	f := &fleet{t: t, machines: machines}
	var endpoints []string
	for range members {
		m := startBusyMember(t, node, cost)
		f.members = append(f.members, m)
		endpoints = append(endpoints, m.address())
	}
	var running sync.WaitGroup
	for i := range machines {
		c := fleetClient{Client: open(t, client.Config{Endpoints: endpoints, EndpointOrder: order}), grants: &f.grants}
		running.Go(func() { f.runMachine(t.Context(), c, i) })
		time.Sleep(10 * time.Second / time.Duration(machines))
	}
	t.Cleanup(running.Wait)
	time.Sleep(10 * time.Second)
	f.grants.Store(0)
	return f
}

func (f *fleet) runMachine(ctx context.Context, c fleetClient, number int) {
	settings, err := config.Bind(ctx, c, "app/", struct{ Port int }{})
	if err != nil {
		f.t.Error(err)
		return
	}
	defer settings.Close()
	if err := settings.Report("web"); err != nil {
		f.t.Error(err)
	}
	name := fmt.Sprint("web", number/10)
	registration, err := service.Register(ctx, c, service.Instance{Service: name, Address: "10.0.0.1", Port: 1000 + number})
	if err != nil {
		f.t.Error(err)
		return
	}
	defer registration.Close(ctx)
	var following sync.WaitGroup
	defer following.Wait()
	following.Go(func() {
		for range service.Watch(ctx, c, name) {
		}
	})
	for retry.Sleep(ctx, time.Second) {
		lock, err := coord.Acquire(ctx, c, fmt.Sprint("lock", number/2))
		if err != nil {
			continue
		}
		f.holders.Add(1)
		select {
		case <-lock.Context().Done():
		case <-ctx.Done():
		}
		f.holders.Add(-1)
		_ = lock.Release(ctx) // if this fails, the lease expires
	}
}

// load returns the work that a machine causes per second, in requests, during the given time.
func (f *fleet) load(d time.Duration) float64 {
	work := 0
	for _, m := range f.members {
		work -= m.totalWork()
	}
	time.Sleep(d)
	for _, m := range f.members {
		work += m.totalWork()
	}
	return float64(work) / d.Seconds() / float64(f.machines)
}

func (f *fleet) expectNoLoss(event string) {
	f.t.Helper()
	if n := f.grants.Swap(0); n > 0 {
		f.t.Errorf("%s: the fleet has requested %d new leases", event, n)
	}
}

// expectRecovery waits until the load is back at the idle level, and each lock has a holder.
func (f *fleet) expectRecovery(event string, idle float64) {
	f.t.Helper()
	const limit = 2 * time.Minute
	began := time.Now()
	for {
		load := f.load(10 * time.Second)
		holders := int(f.holders.Load())
		if load < 1.1*idle && holders == f.machines/2 {
			f.t.Logf("%s: idle again within %v", event, time.Since(began))
			return
		}
		if time.Since(began) >= limit {
			f.t.Fatalf("%s: after %v, the load is %.1f times the idle load, and %d locks have a holder", event, limit, load/idle, holders)
		}
	}
}

func TestOverloadEndsByItself(t *testing.T) {
	need.Long(t)
	const members, machines = 3, 200
	capacity := 4 * idleRate * machines / members // requests per second
	start := func(t *testing.T) (*fleet, float64) {
		f := startFleet(t, members, machines, time.Duration(float64(time.Second)/capacity), client.RandomOrder)
		idle := f.load(10 * time.Second)
		if idle < 0.7*idleRate || idle > 1.1*idleRate {
			t.Fatalf("an idle machine sends %.2f requests per second; adapt idleRate", idle)
		}
		return f, idle
	}
	virtual.Subtest(t, "kill and restarts", func(t *testing.T) {
		f, idle := start(t)
		f.members[0].kill()
		f.expectRecovery("kill", idle)
		f.expectNoLoss("kill")
		f.members[0].start()
		for _, m := range f.members {
			m.stop()
			m.start()
			time.Sleep(5 * time.Second)
		}
		f.expectRecovery("rolling restart", idle)
		f.expectNoLoss("rolling restart")
	})
	virtual.Subtest(t, "pause", func(t *testing.T) {
		f, idle := start(t)
		for _, m := range f.members {
			m.pause(12 * time.Second)
		}
		time.Sleep(12 * time.Second)
		f.expectRecovery("pause", idle)
	})
}

func TestSlowMembersGetAtMostTwiceTheIdleLoad(t *testing.T) {
	// With one endpoint, the client must replace a connection that is silent for 3 s.
	delays := map[int][]time.Duration{
		1: {1500 * time.Millisecond, 2500 * time.Millisecond},
		3: {1500 * time.Millisecond, 2500 * time.Millisecond, 4 * time.Second},
	}
	for members := range delays {
		for _, delay := range delays[members] {
			virtual.Subtest(t, fmt.Sprint(members, " members, ", delay), func(t *testing.T) {
				f := startFleet(t, members, 4, 0, client.RandomOrder)
				idle := f.load(30 * time.Second)
				for _, m := range f.members {
					m.slowDown(delay)
				}
				slow := f.load(time.Minute)
				t.Logf("idle: %.2f, slow: %.2f requests per second", idle, slow)
				if slow > 2*idle {
					t.Errorf("the slow members receive %.1f times the idle load", slow/idle)
				}
				f.expectNoLoss("slow members")
			})
		}
	}
}

func TestLocksSurviveThreeFailuresInARow(t *testing.T) {
	failures := map[string]func(*busyMember){
		"kill":    (*busyMember).kill,
		"pause":   func(m *busyMember) { m.pause(40 * time.Second) },
		"cut off": (*busyMember).silence,
	}
	for name, fail := range failures {
		virtual.Subtest(t, name, func(t *testing.T) {
			f := startFleet(t, 4, 6, 0, client.ListedOrder)
			for _, m := range f.members[:3] {
				fail(m)
				time.Sleep(10 * time.Second)
			}
			time.Sleep(10 * time.Second)
			f.expectNoLoss(name)
			if n := f.holders.Load(); n != 3 {
				t.Errorf("%d locks have a holder, want 3", n)
			}
		})
	}
}

// Probes compete with handshakes for the tokens, and must not postpone them for long.
func TestMachinesThatStartInOverloadConnectAfterIt(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		f := startFleet(t, 3, 0, 0, client.RandomOrder)
		var endpoints []string
		for _, m := range f.members {
			m.failHandshakesAfter(5 * time.Second)
			endpoints = append(endpoints, m.address())
		}
		const overload = time.Minute
		const limit = (20 + 3*5) * time.Second // the pause, and one round of the endpoints
		ended := time.Now().Add(overload)
		var machines sync.WaitGroup
		for range 20 {
			c := open(t, client.Config{Endpoints: endpoints})
			for range 3 {
				machines.Go(func() {
					for readOnce(t, c, 0) != nil && time.Since(ended) < 5*time.Minute {
						time.Sleep(time.Second)
					}
					if late := time.Since(ended); late > limit {
						t.Errorf("a read has ended %v after the overload", late)
					}
				})
			}
			time.Sleep(time.Second)
		}
		time.Sleep(time.Until(ended))
		for _, m := range f.members {
			m.failHandshakesAfter(0)
		}
		machines.Wait()
	})
}
