package config_test

import (
	"bytes"
	"context"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/config"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// splitProxy relays connections to a member, with one route for gRPC and one for HTTP/1.
type splitProxy struct {
	addr     string
	grpc     context.Context // ends when the route for gRPC breaks
	stopGRPC context.CancelFunc
}

func startSplitProxy(t *testing.T, member string) *splitProxy {
	listener := virtual.Listen(t)
	p := &splitProxy{addr: listener.Addr().String()}
	p.grpc, p.stopGRPC = context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for front, err := listener.Accept(); err == nil; front, err = listener.Accept() {
			running.Go(func() { p.relay(t.Context(), front, member) })
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		running.Wait()
	})
	return p
}

func (p *splitProxy) relay(route context.Context, front net.Conn, member string) {
	defer front.Close()
	const grpcPreface = "PRI"
	first := make([]byte, len(grpcPreface))
	if _, err := io.ReadFull(front, first); err != nil {
		return
	}
	if string(first) == grpcPreface {
		route = p.grpc
	}
	if route.Err() != nil {
		return
	}
	back, err := virtual.Dial(route, member)
	if err != nil {
		return
	}
	defer context.AfterFunc(route, func() { _ = front.Close() })()
	var responses sync.WaitGroup
	responses.Go(func() {
		_, _ = io.Copy(front, back) // ends with either connection
		_ = front.Close()
	})
	_, _ = io.Copy(back, io.MultiReader(bytes.NewReader(first), front))
	_ = back.Close()
	responses.Wait()
}

// Reports use HTTP, so their success says nothing about the connection of the watch.
func TestA9ReportsHideALostWatch(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		store, member := serveMetered(t)
		proxy := startSplitProxy(t, member.Addr().String())
		putValue(t, store, "app/v", "1")
		bindings := map[string]*config.Binding[field[int]]{}
		for _, name := range []string{"silent", "reporting"} {
			c := connect(t, client.Config{Endpoints: []string{proxy.addr}})
			b, err := config.Bind(t.Context(), c, "app/", field[int]{})
			must(t, err)
			defer b.Close()
			bindings[name] = b
		}
		must(t, bindings["reporting"].Report("web"))
		time.Sleep(time.Minute)

		proxy.stopGRPC()
		time.Sleep(time.Millisecond)
		putValue(t, store, "app/v", "2")
		time.Sleep(12 * time.Second)
		for name, b := range bindings {
			if b.Get().V != 1 || b.Err() == nil {
				t.Errorf("%s binding: got %v, %v; want 1 and an error", name, b.Get(), b.Err())
			}
		}

		time.Sleep(time.Minute)
		readers, err := connect(t, client.Config{Endpoints: []string{member.Addr().String()}}).Readers(t.Context(), "app/")
		if err != nil || len(readers) != 1 {
			t.Errorf("got the reports %v, %v; want one, because HTTP still works", readers, err)
		}
	})
}
