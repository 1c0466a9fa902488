// Package grpcresolver lets a gRPC client connect to the healthy instances of a service:
//
//	conn, err := grpc.NewClient("concord:///web", grpc.WithResolvers(grpcresolver.New(store)), credentials)
//
// The target concord:///web?tag=v2 selects the instances with a tag. The client distributes its
// calls over all healthy instances (round robin, or see [UseWeights]), and follows each change of
// the service. While the cluster has no quorum, the client uses the instances that one member
// knows.
//
// A service config in grpc.WithDefaultServiceConfig applies, for example a retry policy. If it
// names a load balancing policy, that policy replaces round robin.
package grpcresolver

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/attributes"
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/resolver"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

// Scheme is the URL scheme of the targets.
const Scheme = "concord"

// New returns a resolver for the services in a store. Pass the result to grpc.WithResolvers or to
// [resolver.Register].
func New(s kv.Store) resolver.Builder { return builder{s} }

type builder struct{ store kv.Store }

func (builder) Scheme() string { return Scheme }

func (b builder) Build(t resolver.Target, cc resolver.ClientConn, opts resolver.BuildOptions) (resolver.Resolver, error) {
	if t.URL.Host != "" {
		return nil, fmt.Errorf("invalid target %s: write three slashes, as in %s:///%s", t.URL.String(), Scheme, t.URL.Host)
	}
	name, err := service.ParseName(t.Endpoint())
	if err != nil {
		return nil, err
	}
	query := t.URL.Query()
	tags := query["tag"]
	query.Del("tag")
	if len(query) > 0 {
		return nil, fmt.Errorf("invalid target %s: the only parameter is \"tag\"", t.URL.String())
	}
	ctx, cancel := context.WithCancel(context.Background())
	w := &watcher{store: b.store, name: name, tags: tags, cc: cc, cancel: cancel, done: make(chan struct{})}
	policy := "round_robin"
	if balancer.Get(weightedPolicy) != nil {
		policy, w.weighted = weightedPolicy, true
	}
	if !opts.DisableServiceConfig {
		w.state.ServiceConfig = cc.ParseServiceConfig(serviceConfig(cc, policy))
	}
	go w.run(ctx)
	return w, nil
}

type watcher struct {
	store  kv.Store
	name   string
	tags   []string
	cc     resolver.ClientConn
	cancel context.CancelFunc
	done   chan struct{}

	state    resolver.State // the part of each update that does not change; contains no addresses
	weighted bool
}

// silence is how long the resolver waits for its first result. After this time, it reports an
// error, so that gRPC calls fail with a reason instead of waiting.
const silence = 3 * time.Second

func (w *watcher) run(ctx context.Context) {
	defer close(w.done)
	silent := time.AfterFunc(silence, func() {
		w.cc.ReportError(fmt.Errorf("look up the service %s: no member of the Concord cluster has responded for %v", w.name, silence))
	})
	defer silent.Stop()
	pause := retry.ForOperator(nil)
	failures := retry.FailureLog{
		Failing: "cannot watch the service; retrying", Recovered: "can watch the service again", Attrs: []any{"service", w.name},
	}
	for {
		began := time.Now()
		for s, err := range service.Watch(ctx, w.store, w.name, kv.Eventual) {
			silent.Stop()
			if !errors.Is(err, kv.ErrClosed) { // a program can close its store before its connections
				failures.Record(err)
			}
			if err != nil {
				w.cc.ReportError(fmt.Errorf("watch the service %s: %w", w.name, err))
				break
			}
			w.update(s.Healthy(w.tags...))
		}
		if time.Since(began) > retry.MaxOperatorPause {
			pause.Reset()
		}
		if !pause.Wait(ctx) {
			return
		}
	}
}

func (w *watcher) update(healthy []service.Instance) {
	state := w.state
	for _, in := range healthy {
		addr := resolver.Address{Addr: in.HostPort()}
		if w.weighted { // set the weight only if it is used, because gRPC reconnects when an attribute changes
			addr.Attributes = attributes.New(weightKey{}, in.Weight)
		}
		state.Addresses = append(state.Addresses, addr)
	}
	_ = w.cc.UpdateState(state) // an error asks the resolver to resolve again, but the watch already reports each change
}

// ResolveNow does nothing. The resolver watches the service, so it already tells gRPC about each
// change.
func (*watcher) ResolveNow(resolver.ResolveNowOptions) {}

func (w *watcher) Close() {
	w.cancel()
	<-w.done
}
