// Package report lets an application tell the cluster which revision of its configuration it uses.
// A failed report never affects the application.
package report

import (
	"context"
	"crypto/rand"
	"fmt"
	random "math/rand/v2"
	"os"
	"sync"
	"time"

	"github.com/concord-kv/concord/kv"
)

const (
	// renewal is the time between two reports of the same state. Three fit into its TTL.
	renewal = 6 * time.Second
	// sendLimit is the timeout of a report.
	sendLimit = 5 * time.Second
	// closeLimit is the timeout of the last request, which [Reporter.Close] sends. It limits how
	// long the exit of the program is delayed.
	closeLimit = time.Second
)

// Reporter tells the cluster which configuration an application has accepted or rejected; see
// [kv.ConfigReader]. It sends updates in the background. Its methods are safe for concurrent use. A
// nil Reporter does nothing.
type Reporter struct {
	registry kv.ReaderRegistry
	changed  chan struct{}
	stop     context.CancelFunc
	running  sync.WaitGroup

	mu    sync.Mutex
	state kv.ConfigReader
}

// Start starts a Reporter, or returns nil if name is empty. If several consecutive requests fail,
// warn is called only for the first one.
func Start(ctx context.Context, registry kv.ReaderRegistry, name string, warn func(error)) *Reporter {
	if name == "" {
		return nil
	}
	host, _ := os.Hostname() // the name is only a description
	r := &Reporter{registry: registry, changed: make(chan struct{}, 1)}
	r.state = kv.ConfigReader{ID: rand.Text(), Name: name, Instance: fmt.Sprintf("%s, pid %d", host, os.Getpid())}
	ctx, r.stop = context.WithCancel(context.WithoutCancel(ctx))
	r.running.Go(func() { r.run(ctx, warn) })
	return r
}

// Update changes the report.
func (r *Reporter) Update(change func(*kv.ConfigReader)) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	change(&r.state)
	select {
	case r.changed <- struct{}{}:
	default:
	}
}

func (r *Reporter) run(ctx context.Context, warn func(error)) {
	// The renewals have a random phase, which a change does not move. One change reaches all
	// programs at once, and would otherwise synchronize their renewals.
	origin := time.Now().Add(-random.N(renewal))
	for failing := false; ; {
		select {
		case <-r.changed:
		case <-time.After(renewal - time.Since(origin)%renewal):
		case <-ctx.Done():
			_ = r.send(context.WithoutCancel(ctx), closeLimit, true) // if this request fails, the report expires
			return
		}
		err := r.send(ctx, sendLimit, false)
		if err != nil && !failing && ctx.Err() == nil {
			warn(err)
		}
		failing = err != nil
	}
}

func (r *Reporter) send(ctx context.Context, limit time.Duration, last bool) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	r.mu.Lock()
	state := r.state
	r.mu.Unlock()
	switch {
	case len(state.Prefixes)+len(state.Keys) == 0:
		return nil
	case last && !state.Ended:
		return r.registry.RemoveReader(ctx, state.ID)
	}
	return r.registry.ReportReader(ctx, state)
}

// Close stops the Reporter, and deletes the application's configuration status from the cluster.
// Pass true if the application exits with an error.
func (r *Reporter) Close(failed bool) {
	if r != nil {
		// Set Ended if the application fails after rejecting a configuration. The cluster then
		// keeps showing the application's status until that status expires.
		r.Update(func(state *kv.ConfigReader) { state.Ended = failed && state.Rejected != 0 })
		r.stop()
		r.running.Wait()
	}
}
