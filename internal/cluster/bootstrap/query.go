package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/sys/backoff"
)

const maxTargets = 3 * MaxMembers

// Time limits, as multiples of [Config.Unit].
const (
	callUnits = 3 // for one query
	lostUnits = 5 // the default of [Timeouts.Lost]
	// awaitUnits is how long a silent address delays a new cluster. A lookup takes 5 s if the first
	// name server is dead, and the queries during that time fail.
	awaitUnits = 8
)

// target is a process to query: a named member in the list of peers, or a discovered address.
type target struct {
	// Set by newTarget, then read only.
	name  string // empty without a member list
	addrs []string
	now   chan struct{} // starts a query immediately

	// Guarded by Bootstrapper.mu.
	err error // result of the last query
	// awaitedUntil is the time of the Machine until which this target prevents a new cluster.
	awaitedUntil time.Duration
	starting     bool // its last response was ErrStarting
}

// newTarget returns a target that was not tried yet. mu must be held.
func (b *Bootstrapper) newTarget(name string, addrs ...string) *target {
	t := &target{name: name, addrs: addrs, now: make(chan struct{}, 1)}
	b.await(t)
	return t
}

func (t *target) queryNow() {
	select {
	case t.now <- struct{}{}:
	default:
	}
}

// queryLoop queries the process t periodically until ctx ends. If t was found by discovery and does
// not respond, the delay between two queries grows, up to eight times [Config].Interval.
func (b *Bootstrapper) queryLoop(ctx context.Context, t *target) {
	pause := b.cfg.Interval
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		case <-t.now:
		}
		b.query(ctx, t)
		b.mu.Lock()
		silent := t.err != nil
		b.mu.Unlock()
		pause = backoff.Next(pause, 0, 8*b.cfg.Interval)
		if !silent || t.name != "" {
			pause = b.cfg.Interval
		}
		timer.Reset(pause/2 + rand.N(pause))
	}
}

// forgetAfter is the time after which a member no longer queries a discovered address that does not
// respond. Without this limit, the addresses of replaced members would fill Bootstrapper.targets.
// If the process returns later, discovery adds its address again.
const forgetAfter = 24 * time.Hour

// slowQueryLoop queries the process t about once per minute, until ctx ends. If t was found by
// discovery, the loop also ends when t has been silent for longer than forgetAfter.
func (b *Bootstrapper) slowQueryLoop(ctx context.Context, t *target) {
	responded := time.Now()
	for {
		b.query(ctx, t)
		b.mu.Lock()
		if t.err == nil {
			responded = time.Now()
		}
		isGone := t.name == "" && time.Since(responded) > forgetAfter
		if isGone {
			delete(b.targets, t.addrs[0])
		}
		b.mu.Unlock()
		if isGone {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Minute/2 + rand.N(time.Minute)):
		}
	}
}

// query sends the bootstrap status to the addresses of the process t, until one address responds.
func (b *Bootstrapper) query(ctx context.Context, t *target) {
	var s *Status
	var err error
	for _, addr := range t.addrs {
		s, err = b.Ask(ctx, addr)
		if err == nil || errors.Is(err, ErrStarting) {
			break
		}
	}
	if err != nil && ctx.Err() != nil {
		return // canceled, not failed
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.recordResult(t, err)
	if err != nil {
		return
	}
	if s.ClusterName == b.cfg.ClusterName && !b.finished {
		b.addAddrs(s.PeerAddrs...)
		b.skipOtherAddrs(s)
	}
	b.step(Input{Received: s, IsResponse: true, Target: t.name})
}

// Ask sends the status of this process to addr, and returns the status of the process there. The
// response has no effect on this process. Ask may be called at any time.
func (b *Bootstrapper) Ask(ctx context.Context, addr string) (*Status, error) {
	b.mu.Lock()
	query, failed := b.encodeStatus(), b.storeErr
	b.mu.Unlock()
	if failed != nil {
		return nil, failed
	}
	ctx, cancel := context.WithTimeout(ctx, callUnits*b.cfg.Unit)
	defer cancel()
	response, err := b.cfg.Client.Call(ctx, addr, query)
	if err != nil {
		return nil, err
	}
	return decode(response)
}

// logProblems logs what currently prevents the bootstrap: missing members and errors of
// single processes. It logs a problem again only when it changes.
func (b *Bootstrapper) logProblems() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.finished || b.storeErr != nil {
		return
	}
	if n := b.machine.Status().Available; b.cfg.Expect > n && n > 0 && n != b.loggedAvailable {
		b.cfg.Logger.Info("bootstrap is waiting for more members", "here", n, "expected", b.cfg.Expect)
		b.loggedAvailable = n
	}
	problems := b.machine.Problems()
	for name, err := range problems { // the order does not matter
		b.logProblem(name, err, slog.LevelWarn)
	}
	for name, t := range b.targets { // the order does not matter
		if t.name != "" && t.err != nil && problems[name] == nil { // not started yet: no warning
			problems[name] = t.err
			b.logProblem(name, t.err, slog.LevelInfo)
		}
	}
	b.logMayExist()
	maps.DeleteFunc(b.logged, func(name string, _ loggedProblem) bool { return problems[name] == nil })
	if reason := b.waitingReason(problems); reason != b.waitingFor {
		b.waitingFor = reason
		if b.machine.seesFormerMember() && !b.cfg.JoinOnly {
			b.cfg.Logger.Warn("bootstrap is waiting for the earlier cluster", "reason", reason)
		}
		if b.cfg.OnWaiting != nil {
			b.cfg.OnWaiting(reason)
		}
	}
}

// waitingReason describes what is missing to form the cluster. mu must be held.
func (b *Bootstrapper) waitingReason(problems map[string]error) string {
	reason := "waiting for the other members"
	found := max(1, b.machine.Status().Available)
	mayExist := b.whyClusterMayExist()
	switch {
	case b.cfg.JoinOnly:
		reason = "waiting for a member of the existing cluster, because this member has no data and never forms a cluster (join-only)" +
			b.observations() + "; if the members run, add the current address of one to the setting 'join', and restart this member; " +
			"if all members have lost their data, restore a backup"
	case b.machine.seesFormerMember():
		reason = "not forming a cluster, because another process was a member of one, and waits to join it again; " +
			"start the member that has the data; for a new cluster, start all members with empty data directories"
	case mayExist != "":
		reason = "not forming a cluster yet, because one may exist: " + mayExist
	case b.cfg.Peers == nil && found < b.cfg.Expect:
		reason = fmt.Sprintf("waiting for more members: found %d of the %d that form the cluster%s", found, b.cfg.Expect, b.observations())
		if found == 1 {
			reason += "; start the others with the same cluster name and secret; " +
				"if the network has no multicast, also with the address of a member (--join)"
		}
	case b.cfg.Peers == nil:
		reason = "searching for the cluster before forming a new one"
	}
	separator := ": "
	for _, name := range slices.Sorted(maps.Keys(problems)) {
		reason += fmt.Sprintf("%s%s (%v)", separator, name, problems[name])
		separator = ", "
	}
	return reason
}

// observations returns up to three [Config.Observations] in parentheses, or "". mu must be held.
func (b *Bootstrapper) observations() string {
	if b.cfg.Observations == nil {
		return ""
	}
	failed := map[string]error{}
	for addr, t := range b.targets { // the order does not matter
		if t.name == "" && t.err != nil && !errors.Is(t.err, ErrStarting) {
			failed[addr] = t.err
		}
	}
	all := b.cfg.Observations(failed)
	if len(all) == 0 {
		return ""
	}
	return " (" + strings.Join(all[:min(len(all), 3)], ", ") + ")"
}

// logInterval limits how often problems with the same process are logged. Without it, two
// alternating errors would flood the log.
const logInterval = 5 * time.Second

type loggedProblem struct {
	text  string
	level slog.Level
	at    time.Time
}

// logProblem logs err as the reason why the bootstrap waits for the named member. It does not log
// the same reason twice in a row. mu must be held.
func (b *Bootstrapper) logProblem(name string, err error, level slog.Level) {
	last, now := b.logged[name], time.Now()
	text := err.Error()
	due := level > last.level || now.Sub(last.at) >= logInterval
	if text != last.text && due {
		b.logged[name] = loggedProblem{text: text, level: level, at: now}
		b.cfg.Logger.Log(context.Background(), level, "bootstrap is waiting for a member",
			"waits-for", name, "address", b.cfg.Peers[name], "reason", text)
	}
}
