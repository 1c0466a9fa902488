package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
)

const (
	// restartPause is the time between the return of a member and the stop of the next one.
	restartPause = 5 * time.Second
	// findingTime is the time in which the findings about the kill and the restarts must end.
	// Such an event remains a finding for 30 s.
	findingTime = time.Minute
)

// benchmark is the run of one fleet on one store.
type benchmark struct {
	settings *settings
	name     string
	store    store
	fleet    *fleet

	members *members
	meter   *meter
	timers  timerDelay
	version int // of the configuration

	empty    map[*cluster.Member]memory // before the first machine
	results  []result
	notes    []string
	failures []error // that do not end the run
}

// phase is one row of the results.
type phase struct {
	name  string
	run   func(context.Context) error
	after func(context.Context) error // optional, and not measured
}

func (b *benchmark) run(ctx context.Context) (err error) {
	if b.members, err = newMembers(b.settings, b.name); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer b.members.close()
	defer b.store.close()
	defer b.fleet.close()
	defer cancel()
	go b.timers.run(ctx)
	if err := b.form(ctx); err != nil {
		return fmt.Errorf("form the cluster: %w", err)
	}
	longestTTL := max(reportTTL, b.settings.ttl)
	for _, p := range []phase{
		{name: "start", run: b.startFleet},
		{name: idlePhase, run: b.stayIdle, after: b.saveProfiles},
		{name: "change of the configuration", run: b.rollOut},
		{name: "deployment", run: b.deploy, after: b.examineUndisturbed},
		{name: "killed leader", run: b.killLeader},
		{name: "one member down", run: b.stayIdle},
		{name: "return of the member", run: b.startStopped},
		{name: "rolling restart", run: b.restartAll},
		// A lease that was not renewed during the restarts needs its TTL to expire.
		{name: "afterwards", run: func(ctx context.Context) error { return cluster.Pause(ctx, longestTTL) }, after: b.examineFinally},
	} {
		fmt.Fprintf(os.Stderr, "%s %s: %s\n", time.Now().Format(time.TimeOnly), b.name, p.name)
		if err := b.measure(ctx, p); err != nil {
			return fmt.Errorf("%s: %w", p.name, errors.Join(err, b.fleet.takeFailures()))
		}
	}
	return nil
}

// form starts the members, writes the configuration, and measures the empty members.
func (b *benchmark) form(ctx context.Context) (err error) {
	if err := b.store.start(ctx, b.members); err != nil {
		return err
	}
	for i := range configKeys {
		if err := b.put(ctx, fmt.Sprint(configPrefix, "settings/name-", i), strings.Repeat("v", 50)); err != nil {
			return err
		}
	}
	b.version = 1
	if err := b.put(ctx, versionKey, strconv.Itoa(b.version)); err != nil {
		return err
	}
	b.meter = newMeter(b.members)
	if concord, ok := b.store.(*concordStore); ok {
		b.meter.workers = concord.workers
	}
	b.empty, err = b.members.memory(ctx)
	return err
}

func (b *benchmark) put(ctx context.Context, key, value string) error {
	return cluster.Retry(ctx, timeout, func(ctx context.Context) error { return b.store.put(ctx, key, value) })
}

func (b *benchmark) measure(ctx context.Context, p phase) error {
	if err := b.meter.begin(ctx); err != nil {
		return err
	}
	began := time.Now()
	runErr := p.run(ctx)
	// The figures of a failed phase show whether CPU time was short.
	if err := errors.Join(runErr, b.record(ctx, p.name, time.Since(began))); err != nil {
		return err
	}
	if err := b.checkLeases(ctx); err != nil {
		b.failures = append(b.failures, fmt.Errorf("%s: %w", p.name, err))
	}
	if p.after == nil {
		return nil
	}
	return p.after(ctx)
}

func (b *benchmark) record(ctx context.Context, phase string, duration time.Duration) (err error) {
	r := result{phase: phase, duration: duration, timerDelay: b.timers.takeLongest()}
	if r.usage, err = b.meter.end(ctx); err != nil {
		return err
	}
	if r.connections, err = b.members.connections(); err != nil {
		return err
	}
	if r.memory, err = b.members.memory(ctx); err != nil {
		return err
	}
	b.results = append(b.results, r)
	return nil
}

// checkLeases asks both sides for losses. A lock counts as lost before its lease expires, and a
// registration replaces an expired lease without an error.
func (b *benchmark) checkLeases(ctx context.Context) error {
	errs := []error{b.fleet.takeFailures(), b.checkCensus(ctx)}
	if expired := b.meter.takeExpiredLeases(); expired > 0 {
		errs = append(errs, fmt.Errorf("%.0f leases have expired", expired))
	}
	return errors.Join(errs...)
}

func (b *benchmark) checkCensus(ctx context.Context) error {
	var got census
	err := cluster.Retry(ctx, timeout, func(ctx context.Context) (err error) {
		got, err = b.store.count(ctx)
		return err
	})
	if err != nil {
		return err
	}
	n := b.fleet.plan.machines
	if want := (census{reports: n, instances: n, lockKeys: n}); got != want {
		return fmt.Errorf("the store has %d reports, %d instances and %d keys of locks, want %d each",
			got.reports, got.instances, got.lockKeys, n)
	}
	return nil
}

func (b *benchmark) note(format string, args ...any) {
	b.notes = append(b.notes, fmt.Sprintf(format, args...))
}

func (b *benchmark) startFleet(ctx context.Context) error {
	interval := time.Second / time.Duration(b.settings.pace)
	if err := b.fleet.start(ctx, b.store, interval); err != nil {
		return err
	}
	if err := b.fleet.follow(ctx, interval/2); err != nil {
		return err
	}
	if err := b.fleet.awaitVersion(ctx, b.version); err != nil {
		return err
	}
	if err := b.fleet.awaitServices(ctx); err != nil {
		return err
	}
	return cluster.Retry(ctx, timeout, b.checkCensus)
}

func (b *benchmark) stayIdle(ctx context.Context) error { return cluster.Pause(ctx, b.settings.idle) }

func (b *benchmark) saveProfiles(ctx context.Context) error {
	if b.settings.profiles == "" {
		return nil
	}
	return b.members.saveProfiles(ctx, filepath.Join(b.settings.profiles, b.name))
}

func (b *benchmark) rollOut(ctx context.Context) error {
	b.version++
	began := time.Now()
	var received time.Duration
	receivedErr := make(chan error, 1)
	go func() {
		err := b.fleet.awaitVersion(ctx, b.version)
		received = time.Since(began)
		receivedErr <- err
	}()
	err := b.store.rollOut(ctx, b.version, b.fleet.plan.machines)
	approved := time.Since(began)
	if err := errors.Join(err, <-receivedErr); err != nil {
		return err
	}
	b.note("All machines had the new configuration after %.2f s. Their reports approved it after %.2f s.",
		received.Seconds(), approved.Seconds())
	return nil
}

func (b *benchmark) deploy(ctx context.Context) error {
	if err := b.fleet.deploy(ctx); err != nil {
		return err
	}
	replaced := time.Now()
	if err := b.fleet.awaitServices(ctx); err != nil {
		return err
	}
	b.note("All followers agreed %.2f s after the last replacement of the deployment.", time.Since(replaced).Seconds())
	return nil
}

// killLeader ends when a change of the configuration has reached all machines, which proves that
// they have moved to the other members.
func (b *benchmark) killLeader(ctx context.Context) error {
	leader, err := b.members.leader(ctx)
	if err != nil {
		return err
	}
	if err := b.meter.beforeStop(ctx, leader); err != nil {
		return err
	}
	leader.Kill()
	killed := time.Now()
	// A put that a member forwards to the dead leader could wait for its whole timeout.
	if _, err := b.members.leader(ctx); err != nil {
		return err
	}
	elected := time.Since(killed)
	if err := b.reachAll(ctx); err != nil {
		return err
	}
	b.note("After the kill of %s, a new leader was elected within %.2f s, and a change reached all machines within %.2f s.",
		leader.Name, elected.Seconds(), time.Since(killed).Seconds())
	return nil
}

// reachAll changes the configuration, and waits until all machines have it.
func (b *benchmark) reachAll(ctx context.Context) error {
	b.version++
	if err := b.put(ctx, versionKey, strconv.Itoa(b.version)); err != nil {
		return err
	}
	return b.fleet.awaitVersion(ctx, b.version)
}

func (b *benchmark) startStopped(ctx context.Context) error {
	if err := b.members.Launch(); err != nil {
		return err
	}
	for _, m := range b.members.Members {
		if err := b.store.awaitReady(ctx, m); err != nil {
			return err
		}
	}
	return nil
}

func (b *benchmark) restartAll(ctx context.Context) error {
	for _, m := range b.members.Members {
		if err := cluster.Pause(ctx, restartPause); err != nil {
			return err
		}
		if err := b.meter.beforeStop(ctx, m); err != nil {
			return err
		}
		if err := b.store.stop(m); err != nil {
			return err
		}
		if err := b.startStopped(ctx); err != nil {
			return err
		}
	}
	if err := b.reachAll(ctx); err != nil {
		return err
	}
	return b.fleet.awaitServices(ctx)
}

// examineUndisturbed asks the doctor before the first fault, when no finding has an excuse.
func (b *benchmark) examineUndisturbed(ctx context.Context) error {
	if concord, ok := b.store.(*concordStore); ok {
		if err := concord.doctor(ctx, 0); err != nil {
			b.failures = append(b.failures, fmt.Errorf("before the first fault: %w", err))
		}
	}
	return nil
}

// examineFinally waits until the findings about the faults have ended, while the fleet still runs.
// It lists all findings of the run, so that the wait hides none.
func (b *benchmark) examineFinally(ctx context.Context) error {
	concord, ok := b.store.(*concordStore)
	if !ok {
		return nil
	}
	began := time.Now()
	doctorErr := concord.doctor(ctx, findingTime)
	if doctorErr == nil {
		b.note("The doctor found no problem %.0f s after the last phase.", time.Since(began).Seconds())
	}
	findings, err := concord.findings(ctx)
	for _, finding := range findings {
		b.note("Finding during the run: %s", finding)
	}
	return errors.Join(doctorErr, err)
}
