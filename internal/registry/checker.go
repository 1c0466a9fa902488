package registry

import (
	"context"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/internal/registry/target"
	"github.com/concord-kv/concord/internal/sys/attempts"
	"github.com/concord-kv/concord/internal/sys/resources"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

const (
	// checkerTTL is the time after which other members take over the checks of a failed member.
	checkerTTL = 10 * time.Second
	// A new instance is checked more often: the interval of its health check is at most
	// startInterval. This ends when the instance is up, or after startPeriod.
	startPeriod, startInterval = time.Minute, time.Second
)

// These constants determine how many health checks a member runs concurrently: one for every
// descriptorsPerProbe file descriptors that it may open; see maxProbes.
const (
	descriptorsPerProbe = 64
	fewestProbes        = 64
	mostProbes          = 1024
)

// maxProbes returns how many health checks may run at once. The limit applies separately to healthy
// and to failing service instances, so that checks that time out cannot delay the others.
func maxProbes(descriptors int) int {
	// Scale with the limit on file descriptors, because each running health check needs one. The
	// lower bound is safe: the server always reserves descriptors for fewestProbes checks.
	return min(max(descriptors/descriptorsPerProbe, fewestProbes), mostProbes)
}

// checker runs the health checks that are assigned to this member. It announces itself to the other
// members by writing a [servicekey.Checker] key. The check results use the same lease as that key,
// so they expire with it.
type checker struct {
	member           Member
	mirror           *mirror
	id, name         string
	excluded         []string
	noChecks         bool          // the member runs no checks, and only publishes its ports
	passing, failing chan struct{} // semaphores, see maxProbes
}

func newChecker(m Member, mirror *mirror, excluded []string, noChecks bool) *checker {
	probes := maxProbes(resources.DescriptorLimit())
	return &checker{
		member: m, mirror: mirror, id: m.Status().Member.String(), name: m.Name(), excluded: excluded, noChecks: noChecks,
		passing: make(chan struct{}, probes), failing: make(chan struct{}, probes),
	}
}

// The names under which the registry's background tasks appear in the findings of 'concord doctor'.
const (
	startTask = "the start of health checks"
	voteTask  = "the storage of the results of health checks"
)

// run runs checks until ctx ends.
func (c *checker) run(ctx context.Context) {
	for {
		c.mirror.mu.RLock()
		idle := c.mirror.checkCount == 0
		c.mirror.mu.RUnlock()
		if !idle {
			attempts.Record(ctx, startTask, c.runWithLease(ctx))
			if !retry.Sleep(ctx, retryPause) {
				return
			}
			continue
		}
		attempts.Record(ctx, startTask, nil)
		select {
		case <-ctx.Done():
			return
		case <-c.mirror.wakeChecker:
		}
	}
}

// runWithLease runs this member's health checks, and stores their results under a new lease. It
// returns when no health check exists, the lease is lost, or ctx ends.
func (c *checker) runWithLease(ctx context.Context) error {
	lease, err := c.member.Grant(ctx, kv.Grant{TTL: checkerTTL})
	if err != nil {
		return err
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), retryPause) // the member may be stopping
		defer cancel()
		_, _ = c.member.Revoke(ctx, lease.ID) // if this fails, the lease expires
	}()
	defer attempts.Record(ctx, voteTask, nil)
	var tasks sync.WaitGroup
	defer tasks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	tasks.Go(func() {
		defer cancel()
		c.keepAlive(ctx, lease.ID)
	})
	own := c.ownHost()
	tasks.Go(func() {
		defer cancel() // the next lease publishes the new value
		c.awaitOtherRole(ctx, own.NoChecks)
	})
	host, _ := json.Marshal(own) // never fails for this type
	if _, err := kv.Put(ctx, c.member, servicekey.Checkers+c.id, host, kv.WithLease(lease.ID)); err != nil {
		return err
	}
	attempts.Record(ctx, startTask, nil)
	c.setActive(true)
	defer c.setActive(false)
	running, listed := map[servicekey.Ref]runningCheck{}, false
	for {
		start, checks, isListed := c.update(running)
		if checks == 0 || listed && !isListed { // a client can delete the key of this checker
			return nil
		}
		listed = isListed
		for ref, k := range start { // the order has no effect
			ctx, stop := context.WithCancel(ctx)
			running[ref] = runningCheck{k.ModRevision, stop}
			tasks.Go(func() { c.runCheck(ctx, ref, k, lease.ID) })
		}
		select {
		case <-ctx.Done():
			return nil
		case <-c.mirror.wakeChecker:
		}
	}
}

// awaitOtherRole returns when the result of runsNoChecks differs from published, or ctx ends.
func (c *checker) awaitOtherRole(ctx context.Context, published bool) {
	for range c.member.Follow(ctx) {
		if c.runsNoChecks() != published {
			return
		}
	}
}

func (c *checker) runsNoChecks() bool {
	return c.noChecks || isStandby(c.member.LocalMembers(), c.id)
}

// isStandby reports whether the member with this ID leaves the checks to others because it never
// votes: its site may not reach the instances. After a failover, such a member is the only voter,
// and must notice that the instances of the lost site are down.
func isStandby(members []kv.Member, id string) bool {
	i := slices.IndexFunc(members, func(m kv.Member) bool { return m.ID.String() == id })
	if i < 0 {
		return true // the member has not applied its own addition yet
	}
	otherVotes := slices.ContainsFunc(members, func(m kv.Member) bool { return !m.Learner && m.ID != members[i].ID })
	return members[i].NeverVote && otherVotes
}

func (c *checker) keepAlive(ctx context.Context, lease kv.LeaseID) {
	for wait := checkerTTL / 3; retry.Sleep(ctx, wait); {
		ctx, cancel := context.WithTimeout(ctx, checkerTTL/3)
		_, err := c.member.KeepAlive(ctx, lease)
		cancel()
		if errors.Is(err, kv.ErrLeaseNotFound) {
			return
		}
		wait = checkerTTL / 3
		if err != nil {
			wait = retryPause
		}
	}
}

type runningCheck struct {
	revision kv.Revision
	stop     context.CancelFunc
}

func (c *checker) setActive(active bool) {
	m := c.mirror
	m.mu.Lock()
	defer m.mu.Unlock()
	m.forChecker = nil
	if active {
		m.forChecker = map[servicekey.Ref]bool{}
		m.markAllChecks()
	}
}

// update stops the health checks that have changed or now belong to other members. It returns:
//
//   - the checks to start,
//   - the number of checks in the whole cluster, and
//   - whether this member is registered to run checks; see [servicekey.Checker].
func (c *checker) update(running map[servicekey.Ref]runningCheck) (start map[servicekey.Ref]kv.KeyValue, checks int, listed bool) {
	m := c.mirror
	m.mu.Lock()
	defer m.mu.Unlock()
	start = map[servicekey.Ref]kv.KeyValue{}
	for ref := range m.forChecker { // the order has no effect
		var wanted kv.KeyValue
		if state := m.checks[ref]; state != nil && slices.Contains(m.assigned(ref), c.id) {
			wanted = state.check
		}
		old := running[ref]
		if old.revision == wanted.ModRevision {
			continue
		}
		if old.stop != nil {
			old.stop()
			delete(running, ref)
		}
		if wanted.ModRevision != 0 {
			start[ref] = wanted
		}
	}
	m.forChecker = map[servicekey.Ref]bool{}
	_, listed = m.checkers[c.id]
	return start, m.checkCount, listed
}

// runCheck repeats the health check of one service instance until ctx ends. Whenever the result
// changes, it stores the new result in this member's [servicekey.Vote] key.
func (c *checker) runCheck(ctx context.Context, ref servicekey.Ref, k kv.KeyValue, lease kv.LeaseID) {
	check, invalid := service.ParseCheck(k.Value)
	if invalid != nil {
		check = service.Check{Interval: time.Second, DownAfter: 1}
	}
	t, started := thresholds{check: check, isNew: c.isNew(ref)}, time.Now()
	// A random first delay prevents many health checks from running at the same moment.
	for wait := rand.N(min(check.Interval, startInterval)); retry.Sleep(ctx, wait); {
		began, err := time.Now(), invalid
		if err == nil {
			err = c.test(ctx, check, t.failures > 0)
		}
		if ctx.Err() != nil {
			return
		}
		if !errors.Is(err, errLocalFailure) {
			t.record(err)
		}
		t.setDisabled(c.isDisabled(ref))
		if v := t.vote(); v.State != "" {
			v.Check = k.ModRevision
			c.writeVote(ctx, ref, v, lease)
		}
		interval := check.Interval
		if t.isNew && time.Since(started) < startPeriod {
			interval = min(interval, startInterval)
		}
		wait = interval - time.Since(began)
	}
}

// isNew reports whether a service instance still lacks a health check result, so that it is neither
// up nor down.
func (c *checker) isNew(ref servicekey.Ref) bool {
	c.mirror.mu.RLock()
	defer c.mirror.mu.RUnlock()
	state := c.mirror.checks[ref]
	if state == nil || state.health.ModRevision < state.check.ModRevision {
		return true
	}
	stored := service.State(servicekey.ParseHealth(state.health.Value).Enabled().State)
	return stored != service.Up && stored != service.Down
}

func (c *checker) isDisabled(ref servicekey.Ref) bool {
	c.mirror.mu.RLock()
	defer c.mirror.mu.RUnlock()
	state := c.mirror.checks[ref]
	return state != nil && state.maintenance.ModRevision != 0
}

// test runs one test of a check.
func (c *checker) test(ctx context.Context, check service.Check, failing bool) error {
	slots := c.passing
	if failing {
		slots = c.failing
	}
	select {
	case slots <- struct{}{}:
		defer func() { <-slots }()
	case <-ctx.Done():
		return ctx.Err()
	}
	return runProbe(ctx, check, c.memberHosts())
}

// writeVote stores this member's health check result, unless an equal result is stored. A failed
// write is repeated after the next run of the health check.
func (c *checker) writeVote(ctx context.Context, ref servicekey.Ref, v vote, lease kv.LeaseID) {
	var stored kv.KeyValue
	c.mirror.mu.RLock()
	if state := c.mirror.checks[ref]; state != nil {
		stored = state.votes[c.id]
	}
	c.mirror.mu.RUnlock()
	if v.Reason != "" {
		v.Reason = "member " + c.name + ": " + v.Reason
	}
	if stored.Lease == lease && parseVote(stored) == v {
		return
	}
	value, _ := json.Marshal(v) // never fails for this type
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	_, err := kv.Put(ctx, c.member, ref.VoteKey(c.id), value, kv.WithLease(lease))
	attempts.Record(ctx, voteTask, err)
}

func (c *checker) ownHost() target.Host {
	h := target.Host{NoChecks: c.runsNoChecks()}
	addrs := slices.Concat(c.excluded, c.member.ListenAddrs())
	for _, m := range c.member.LocalMembers() {
		if m.ID.String() == c.id {
			addrs = slices.Concat(addrs, m.PeerAddrs, m.ClientAddrs)
		}
	}
	for _, addr := range addrs {
		h.Add(addr)
	}
	local, _ := net.InterfaceAddrs() // after an error, the list contains only the configured addresses
	for _, a := range local {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil {
			h.AddHost(prefix.Addr().String())
		}
	}
	return h
}

func (c *checker) memberHosts() []target.Host {
	hosts := target.HostsOf(c.member.LocalMembers())
	c.mirror.mu.RLock()
	defer c.mirror.mu.RUnlock()
	for _, h := range c.mirror.checkers { // the order has no effect
		hosts = append(hosts, h)
	}
	return hosts
}

// thresholds derives the state of an instance from consecutive health check results.
type thresholds struct {
	check               service.Check
	successes, failures int           // consecutive; one of the two numbers is 0
	state               service.State // empty until the first threshold is reached
	reason              string        // the reason that this member's vote contains
	reasonAt            time.Time     // when a test last set reason
	lastReason          string        // of the last failed test
	downSince           time.Time     // the time from which Check.RemoveAfter counts; can be in the future
	disabled            bool          // whether the instance was disabled at the last test
	isNew               bool          // the instance has not been up yet, so one failure marks it as down
}

// setDisabled records whether the service instance is in maintenance. Call it after each health
// check.
func (t *thresholds) setDisabled(disabled bool) {
	// Do not count the time in which a service instance is disabled for maintenance as downtime.
	// Otherwise the instance would be removed after [service.Check.RemoveAfter].
	if disabled || t.disabled {
		t.downSince = time.Now()
	}
	t.disabled = disabled
}

// record adds the result of a test.
func (t *thresholds) record(err error) {
	if err == nil {
		t.successes, t.failures = t.successes+1, 0
		if t.successes >= t.check.UpAfter {
			t.state, t.isNew = service.Up, false
		} else if t.state == service.Down {
			t.state = service.Unknown
		}
		return
	}
	t.successes, t.failures = 0, t.failures+1
	reason := localAddress.ReplaceAllString(err.Error(), "")
	failed := t.isNew || t.failures >= t.check.DownAfter
	switch {
	case t.state != service.Down && failed:
		t.state, t.reason, t.downSince = service.Down, reason, time.Now()
		t.reasonAt = time.Now()
		// A new service instance is marked as down after one failed check instead of DownAfter
		// checks. Start counting its downtime later, so that it is not removed sooner than other
		// instances.
		if t.isNew {
			t.downSince = t.downSince.Add(time.Duration(t.check.DownAfter-1) * t.check.Interval)
		}
	case t.isOutdatedBy(reason):
		t.reason, t.reasonAt = reason, time.Now()
	}
	t.lastReason = reason
}

// isOutdatedBy reports whether reason replaces that of the vote. Errors that differ in each test,
// such as a body with a timestamp, must not cause a write per test.
func (t *thresholds) isOutdatedBy(reason string) bool {
	const maxAge = 5 * time.Minute
	kind, _, _ := strings.Cut(reason, ": ") // such as "HTTP status 503"
	repeatsNewKind := strings.HasPrefix(t.lastReason, kind) && !strings.HasPrefix(t.reason, kind)
	return reason == t.lastReason || repeatsNewKind || time.Since(t.reasonAt) >= maxAge
}

// localAddress matches the local end of a connection in an error of package net. The port of this
// address differs in each run of a health check.
var localAddress = regexp.MustCompile(`\S+:\d+->`)

// vote returns this member's health check result. Its State is empty if there is no result yet.
func (t *thresholds) vote() vote {
	if t.state != service.Down {
		return vote{State: t.state}
	}
	removable := t.check.RemoveAfter > 0 && t.failures >= t.check.DownAfter
	return vote{State: t.state, Reason: t.reason, Remove: removable && time.Since(t.downSince) >= t.check.RemoveAfter}
}
