//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"time"

	"google.golang.org/grpc/resolver"

	"github.com/concord-kv/concord/config"
	"github.com/concord-kv/concord/service/grpcresolver"
)

type settings struct{ Value int }

// showBinding reports a binding, and prints each change of its state until ctx ends.
func (a *actor) showBinding(ctx context.Context, b *config.Binding[settings]) error {
	defer b.Close()
	if err := b.Report(a.name); err != nil {
		return err
	}
	for last := ""; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		state := fmt.Sprint("value-", b.Get().Value)
		err := b.Err()
		if errors.As(err, new(*config.CachedError)) {
			state = fmt.Sprint("cached-", b.Get().Value)
		} else if err != nil {
			state = "outdated"
		}
		if state != last {
			fmt.Println(state)
		}
		last = state
	}
	return nil
}

func (a *actor) bind(ctx context.Context) error {
	b, err := config.Bind(ctx, a.client, a.name+"/", settings{})
	if err != nil {
		return err
	}
	return a.showBinding(ctx, b)
}

func (a *actor) bindCached(ctx context.Context) error {
	b, err := config.BindCached(ctx, a.client, a.name+"/", settings{}, config.Cache{File: cacheFile})
	if err != nil {
		return err
	}
	return a.showBinding(ctx, b)
}

func (a *actor) resolve(ctx context.Context) error {
	target := resolver.Target{URL: url.URL{Scheme: grpcresolver.Scheme, Path: "/" + a.name}}
	r, err := grpcresolver.New(a.client).Build(target, printingConn{}, resolver.BuildOptions{DisableServiceConfig: true})
	if err != nil {
		return err
	}
	defer r.Close()
	<-ctx.Done()
	return nil
}

// printingConn prints what a resolver tells gRPC.
type printingConn struct{ resolver.ClientConn }

func (printingConn) UpdateState(s resolver.State) error {
	var port uint16
	if len(s.Addresses) > 0 {
		port = netip.MustParseAddrPort(s.Addresses[0].Addr).Port()
	}
	fmt.Printf("value-%d\n", port)
	return nil
}

func (printingConn) ReportError(error) { fmt.Println("outdated") }
