//go:build unix

package main

import (
	"context"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
)

const (
	// defaultTTL is the TTL of all clients without an option.
	defaultTTL = 10 * time.Second
	// slowness delays each response and each step of a TLS handshake.
	slowness = 2500 * time.Millisecond
	// loadPeriod is the time over which a trial counts the load of its actor.
	loadPeriod = time.Minute
)

// slowRows returns the rules for a cluster whose members are all slow.
func slowRows() []row {
	steps := []step{addSlowLinks, start, prints("held"), keepsKey(atMostDoublesLoad), printed("lost", 0)}
	return []row{
		{title: "slow members: a lock stays held, with at most twice the load", action: "lock", ttl: defaultTTL, steps: steps},
		{title: "slow members: an instance stays, with at most twice the load", action: "register", ttl: defaultTTL, steps: steps},
	}
}

// keepsKey checks that the only key of the action is not deleted during a step.
func keepsKey(during step) step {
	return func(ctx context.Context, t *trial) error {
		return t.withKey(ctx, func(before kv.KeyValue) error {
			if err := during(ctx, t); err != nil {
				return err
			}
			return t.withKey(ctx, func(after kv.KeyValue) error {
				return expect("revision of the key's creation", after.CreateRevision, before.CreateRevision)
			})
		})
	}
}

// addSlowLinks gives the actor three addresses of the member. It must precede start.
func addSlowLinks(_ context.Context, t *trial) error {
	t.proxy.withTLS = true
	t.proxy.start(t.Endpoints()[0])
	for range 3 {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return err
		}
		link := &slowLink{listener: listener, target: t.proxy.server.Listener.Addr().String()}
		link.group.Go(link.accept)
		t.links = append(t.links, link)
		t.cleanups = append(t.cleanups, link.close)
	}
	authority := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: t.proxy.server.Certificate().Raw})
	return os.WriteFile(t.path("ca.pem"), authority, 0o600)
}

// atMostDoublesLoad compares the load of the actor before and after the links become slow.
func atMostDoublesLoad(ctx context.Context, t *trial) error {
	idle, err := t.measureLoad(ctx)
	if err != nil {
		return err
	}
	for _, link := range t.links {
		link.isSlow.Store(true)
	}
	slow, err := t.measureLoad(ctx)
	if err != nil {
		return err
	}
	fmt.Printf("%s with the action %s: idle %+v, slow %+v\n", t.client, t.action, idle, slow)
	return expect("the load has more than doubled", slow.sum() > 2*idle.sum(), false)
}

type load struct{ requests, connections int64 }

func (l load) sum() int64 { return l.requests + l.connections }

func (t *trial) measureLoad(ctx context.Context) (l load, err error) {
	t.proxy.requests.Store(0)
	for _, link := range t.links {
		link.connections.Store(0)
	}
	err = cluster.Pause(ctx, loadPeriod)
	l.requests = t.proxy.requests.Load()
	for _, link := range t.links {
		l.connections += link.connections.Load()
	}
	return l, err
}

// slowLink forwards TCP connections. While it is slow, the data of the actor arrives late, as in
// the queue of a busy member.
type slowLink struct {
	listener    net.Listener
	target      string
	isSlow      atomic.Bool
	connections atomic.Int64
	group       sync.WaitGroup
}

// close requires that the actor has ended.
func (l *slowLink) close() {
	_ = l.listener.Close() // accept returns
	l.group.Wait()
}

func (l *slowLink) accept() {
	for {
		actor, err := l.listener.Accept()
		if err != nil {
			return
		}
		l.connections.Add(1)
		l.group.Go(func() { l.forward(actor) })
	}
}

// packet is data of the actor on its way to the member.
type packet struct {
	data []byte
	due  time.Time
}

func (l *slowLink) forward(actor net.Conn) {
	defer actor.Close()
	member, err := net.Dial("tcp", l.target)
	if err != nil {
		return
	}
	l.group.Go(func() {
		defer actor.Close()
		_, _ = io.Copy(actor, member) // each error ends the connection
	})
	packets := make(chan packet, 1024)
	defer close(packets)
	l.group.Go(func() {
		defer member.Close()
		for p := range packets {
			time.Sleep(time.Until(p.due))
			_, _ = member.Write(p.data) // the other direction notices the end of the connection
		}
	})
	for {
		data := make([]byte, 16<<10)
		n, err := actor.Read(data)
		if err != nil {
			return
		}
		p := packet{data: data[:n], due: time.Now()}
		if l.isSlow.Load() {
			p.due = p.due.Add(slowness)
		}
		packets <- p
	}
}
