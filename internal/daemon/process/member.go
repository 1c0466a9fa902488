package process

import (
	"context"
	"errors"
	"os"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/internal/telemetry/tracing"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/schema"
	"github.com/concord-kv/concord/server"
)

// FlushTimeout limits the time to send the last traces and the last metrics when a member stops.
const FlushTimeout = 2 * time.Second

// Member describes the member of a process.
type Member struct {
	Dir     string
	Options []concord.Option
	Server  server.Config   // with open listeners and a logger
	Limits  Limits          // after Check
	Traces  *tracing.Config // nil means no traces
	// Cluster returns the object that handles requests to change the membership. If Cluster is nil,
	// the node handles them.
	Cluster func(*concord.Node) kv.Cluster
	// Serving is called before the first request is served. The tasks that it returns run until the
	// server stops.
	Serving func(*concord.Node) []Task
	// SharesProcess is true if the member runs inside an application. Run then changes no setting
	// of the Go runtime or of OpenTelemetry.
	SharesProcess bool
	// NextStartFault is the same as in [member.Process].
	NextStartFault func() string
	// GuessedAddrs is the same as in [member.Host].
	GuessedAddrs []string
}

// Run opens the member, and serves clients until ctx ends or the member stops. It reports the state
// to sd, and closes the listeners for clients. wasReady is true if the member was ready at any
// time.
func (m Member) Run(ctx context.Context, sd *Systemd) (wasReady bool, err error) {
	defer closeListeners(m.Server)
	m.Options = slices.Concat(m.Options, m.Limits.Options())
	m.Limits.Apply(&m.Server)
	var memoryLimit int64 // 0 leaves the garbage collector alone
	if !m.SharesProcess {
		memoryLimit = m.Limits.memory
		tracing.LogExportErrors(m.Server.Logger)
	}
	flush, err := m.startTraces(ctx)
	if err != nil {
		return false, err
	}
	defer flush()
	endLimit := limitHeapForStart(ctx, memoryLimit)
	node, err := m.open(ctx, sd)
	endLimit()
	if err != nil {
		if errors.Is(err, ctx.Err()) || errors.Is(err, context.Cause(ctx)) {
			return false, nil // interrupted while it waited for other members
		}
		return false, err
	}
	var cluster kv.Cluster = node
	if m.Cluster != nil {
		cluster = m.Cluster(node)
	}
	watch := func(ctx context.Context, srv *server.Server) error {
		sd.state.Store(&memberState{runningMember{srv, node}})
		wasReady = node.Ready(ctx) == nil
		return nil
	}
	adjustHeap := func(ctx context.Context, _ *server.Server) error {
		AdjustHeapLimit(ctx, memoryLimit, func() int64 { return node.Status().MemoryBytes }, member.Of(node).PauseMeasuring)
		return nil
	}
	tasks := append(m.Serving(node), watch, adjustHeap)
	if !m.SharesProcess { // an embedding program needs the time of a stop for itself
		var dismiss Task
		ctx, dismiss = afterDismissal(ctx)
		tasks = append(tasks, dismiss)
	}
	err = ServeClients(ctx, node, cluster, m.Server, tasks...)
	return wasReady, err
}

// afterDismissal returns a context for [ServeClients] that outlasts a request to stop, until the
// returned task has dismissed the clients.
func afterDismissal(requested context.Context) (context.Context, Task) {
	serving, stop := context.WithCancelCause(context.WithoutCancel(requested))
	return serving, func(ctx context.Context, srv *server.Server) error {
		select {
		case <-requested.Done():
			srv.Dismiss(ctx)
		case <-ctx.Done():
		}
		stop(context.Cause(requested))
		return nil
	}
}

// startTraces enables tracing for the member and its server, if a trace collector is configured.
// Call the returned function at shutdown, to send the remaining spans.
func (m *Member) startTraces(ctx context.Context) (flush func(), err error) {
	if m.Traces == nil || !m.Traces.Enabled() {
		return func() {}, nil
	}
	cfg := *m.Traces
	cfg.Logger = m.Server.Logger
	tracer, err := tracing.New(ctx, cfg)
	if err != nil {
		return nil, err
	}
	m.Options, m.Server.Tracing = append(m.Options, concord.Observe(tracer.Observer())), tracer
	return func() {
		ctx, cancel := context.WithTimeout(context.Background(), FlushTimeout)
		defer cancel()
		if err := tracer.Shutdown(ctx); err != nil {
			cfg.Logger.Warn("failed to send the remaining traces before the member stopped", "error", err)
		}
	}, nil
}

// ReleaseVariable is the environment variable with the DNS domain of the pods of a Helm release;
// see [member.Release]. 'concord pod run' sets it.
const ReleaseVariable = "POD_RELEASE_DOMAIN"

// nodeVariable is the environment variable with the Kubernetes node of the pod. The chart sets it.
const nodeVariable = "POD_NODE"

// PodHost returns what the environment of a Kubernetes pod says about the host of a member.
func PodHost() member.Host {
	return member.Host{PodNode: os.Getenv(nodeVariable), Release: member.Release(os.Getenv(ReleaseVariable))}
}

// open starts the member and waits until it is ready. Meanwhile, the health endpoints and the
// systemd status show what the member is waiting for.
func (m *Member) open(ctx context.Context, sd *Systemd) (*concord.Node, error) {
	starting := server.NewStarting(m.Server)
	defer starting.Stop()
	sd.state.Store(&memberState{starting})
	opts := append(m.Options, concord.OnWaiting(starting.SetReason), concord.Schemas(schema.Compile))
	for _, l := range m.Server.Listeners {
		opts = append(opts, concord.ExcludeFromHealthChecks(l.Addr().String()))
	}
	host := PodHost()
	host.GuessedAddrs = m.GuessedAddrs
	host.Process = &member.Process{
		Shared: m.SharesProcess, NextStartFault: m.NextStartFault,
		OnLoading: func() { starting.SetReason("reading the snapshot and the log in the data directory") },
	}
	node, err := concord.Open(member.WithHost(ctx, host), m.Dir, opts...)
	if err != nil {
		return nil, err
	}
	starting.SetReason("waiting for a leader, and for the entries that it has committed")
	WaitUntilReady(ctx, node)
	return node, nil
}

// ServeNotReady reports "not ready" to health checks and to systemd until ctx ends. It includes the
// given reason, and logs it. It closes the listeners before it returns.
func ServeNotReady(ctx context.Context, sd *Systemd, cfg server.Config, reason string) {
	defer closeListeners(cfg)
	health := server.NewStarting(cfg)
	defer health.Stop()
	health.SetReason(reason)
	sd.state.Store(&memberState{health})
	cfg.Logger.Warn(reason)
	<-ctx.Done()
}

func closeListeners(cfg server.Config) {
	for _, l := range cfg.Listeners {
		_ = l.Close() // a server may have closed it
	}
}

// Task is a function that runs at the same time as a server, until ctx ends.
type Task func(ctx context.Context, srv *server.Server) error

// ServeClients serves client requests until ctx ends or the node fails, and then closes the node.
// The given [kv.Cluster] handles the requests for membership changes.
func ServeClients(ctx context.Context, node *concord.Node, cluster kv.Cluster, cfg server.Config, tasks ...Task) error {
	srv, err := server.New(node, cluster, cfg)
	if err != nil {
		return errors.Join(err, node.Close())
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return srv.Run(ctx) })
	group.Go(func() error {
		select {
		case <-node.Done():
			if err := node.Err(); err != nil {
				return err
			}
			return context.Canceled // the member has left its cluster
		case <-ctx.Done():
			return nil
		}
	})
	for _, run := range tasks {
		group.Go(func() error { return run(ctx, srv) })
	}
	err = group.Wait()
	if errors.Is(err, context.Canceled) {
		err = nil
	}
	return errors.Join(err, node.Close())
}

// WaitUntilReady waits until node has applied all committed entries. Before that, its state can be
// outdated; for example, authentication can still be off.
func WaitUntilReady(ctx context.Context, node *concord.Node) {
	// Give up after five seconds, as etcd does, so that the member can serve requests that need no
	// quorum.
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	_ = node.Ready(ctx) // ServeClients handles a failure of node
}
