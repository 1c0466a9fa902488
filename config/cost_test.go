package config_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/config"
	"github.com/concord-kv/concord/internal/config/render"
	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// meter is a listener that counts the bytes that a server sends, and can break its connections.
type meter struct {
	net.Listener
	sent atomic.Int64

	mu    sync.Mutex
	conns []net.Conn
}

func (m *meter) Accept() (net.Conn, error) {
	c, err := m.Listener.Accept()
	if err != nil {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.conns = append(m.conns, c)
	return meteredConn{c, m}, nil
}

func (m *meter) cut() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range m.conns {
		_ = c.Close()
	}
	m.conns = nil
}

type meteredConn struct {
	net.Conn
	meter *meter
}

func (c meteredConn) Write(b []byte) (int, error) {
	c.meter.sent.Add(int64(len(b)))
	return c.Conn.Write(b)
}

// serveMetered serves a new member until the test ends.
func serveMetered(t *testing.T) (kv.Store, *meter) {
	node := concordtest.Start(t, 1).Node(0)
	return node, serveStore(t, node, node)
}

// serveStore serves a store in place of the keys of a member, until the test ends.
func serveStore(t *testing.T, store kv.Store, node *concord.Node) *meter {
	m := &meter{Listener: virtual.Listen(t)}
	s, err := server.New(store, node, server.Config{Listeners: []net.Listener{m}})
	must(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = s.Run(ctx) })
	t.Cleanup(func() {
		cancel()
		running.Wait()
	})
	return m
}

func connect(t *testing.T, cfg client.Config) *client.Client {
	c, err := client.New(cfg)
	must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// follower follows the prefix app/ or the service web until ctx ends. It passes each new state to
// show, as a text that contains the value of app/v or the addresses.
type follower func(ctx context.Context, t *testing.T, c *client.Client, show func(any))

var followers = map[string]follower{
	"Bind": func(ctx context.Context, t *testing.T, c *client.Client, show func(any)) {
		b, err := config.Bind(ctx, c, "app/", field[string]{})
		showChanges(ctx, t, b, err, show)
	},
	"BindCached": func(ctx context.Context, t *testing.T, c *client.Client, show func(any)) {
		b, err := config.BindCached(ctx, c, "app/", field[string]{}, newCache(t))
		showChanges(ctx, t, b, err, show)
	},
	"service.Watch": func(ctx context.Context, _ *testing.T, c *client.Client, show func(any)) {
		for s := range service.Watch(ctx, c, "web") {
			show(s.Instances)
		}
	},
	"template":      followTemplate,
	"watch":         followEvents(client.FilteredWatch{}),
	"watch changed": followEvents(client.FilteredWatch{Changed: true}),
	"watch where":   followEvents(client.FilteredWatch{Where: `key != "app/k1"`}),
}

func showChanges(ctx context.Context, t *testing.T, b *config.Binding[field[string]], err error, show func(any)) {
	if err != nil {
		t.Error(err)
		return
	}
	defer b.Close()
	for value := range b.Changes(ctx) {
		show(value)
	}
}

func followTemplate(ctx context.Context, t *testing.T, c *client.Client, show func(any)) {
	const text = `{{ len (ls "app") }} {{ keyOrDefault "quiet" "" }} {{ range service "web" }}{{ .Address }} {{ end }}`
	template, err := render.Parse("test", []byte(text), render.Delimiters{})
	if err != nil {
		t.Error(err)
		return
	}
	keys := keymirror.NewTracker(c)
	defer keys.Close()
	for ctx.Err() == nil {
		_ = keys.Read(ctx, func(s *keymirror.Snapshot) error { // after an error, the tracker signals a change
			output, err := template.Render(ctx, s)
			show(string(output))
			return err
		})
		select {
		case <-keys.Changed():
		case <-ctx.Done():
		}
	}
}

func followEvents(w client.FilteredWatch) follower {
	w.Key, w.End, w.Initial = []byte("app/"), []byte("app0"), true
	return func(ctx context.Context, _ *testing.T, c *client.Client, show func(any)) {
		for b := range c.WatchFiltered(ctx, w) {
			for _, ev := range b.Events {
				show(string(ev.KV.Value))
			}
		}
	}
}

// fleet consists of a member and of clients that each run one follower.
type fleet struct {
	t     *testing.T
	store kv.Store
	meter *meter
	shown []atomic.Pointer[string]
}

// startFleet starts size/10 clients, which follow size keys or instances.
func startFleet(t *testing.T, size int, follow follower) *fleet {
	f := &fleet{t: t, shown: make([]atomic.Pointer[string], size/10)}
	f.store, f.meter = serveMetered(t)
	for i := range size {
		putValue(t, f.store, fmt.Sprint("app/k", i), strings.Repeat("x", 100))
		f.register(fmt.Sprint("10.1.0.", i))
	}
	putValue(t, f.store, "app/v", "")
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	for i := range f.shown {
		c := connect(t, client.Config{Endpoints: []string{f.meter.Addr().String()}})
		running.Go(func() { follow(ctx, t, c, func(state any) { f.shown[i].Store(new(fmt.Sprint(state))) }) })
	}
	t.Cleanup(func() {
		cancel()
		running.Wait()
	})
	time.Sleep(time.Second)
	return f
}

func (f *fleet) register(address string) {
	_, err := service.Put(f.t.Context(), f.store, service.Instance{Service: "web", Address: address, Port: 80}, time.Hour)
	must(f.t, err)
}

// costOf returns the bytes that each client receives for an event and one change after it.
func (f *fleet) costOf(event func(), address string) int64 {
	before := f.meter.sent.Load()
	event()
	putValue(f.t, f.store, "app/v", address)
	f.register(address)
	time.Sleep(2 * time.Second)
	for i := range f.shown {
		if shown := f.shown[i].Load(); shown == nil || !strings.Contains(*shown, address) {
			f.t.Fatalf("client %d does not show %s", i, address)
		}
	}
	return (f.meter.sent.Load() - before) / int64(len(f.shown))
}

func TestCostsDoNotGrowWithTheFleet(t *testing.T) {
	for name, follow := range followers {
		t.Run(name, func(t *testing.T) {
			measure := func(size int) (change, reconnection int64) {
				virtual.Run(t, func(t *testing.T) {
					f := startFleet(t, size, follow)
					change = f.costOf(func() {}, "10.2.0.1")
					putValue(t, f.store, "app/k0", strings.Repeat("x", 100)) // some followers omit this put
					time.Sleep(time.Second)
					reconnection = f.costOf(f.meter.cut, "10.2.0.2")
				})
				return change, reconnection
			}
			smallChange, smallReconnection := measure(20)
			change, reconnection := measure(200)
			t.Logf("bytes per client with 20 and 200 keys: change %d and %d, reconnection %d and %d",
				smallChange, change, smallReconnection, reconnection)
			if change > 2*smallChange || reconnection > 2*smallReconnection {
				t.Error("a cost per client has more than doubled")
			}
		})
	}
}

// The member hashes at most one page per request.
func TestReconnectionWithSeveralPages(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		const valueSize = 400_000
		f := startFleet(t, 10, followers["Bind"])
		for i := range 5 {
			putValue(t, f.store, fmt.Sprint("app/large", i), strings.Repeat("x", valueSize))
		}
		time.Sleep(time.Second)
		if cost := f.costOf(f.meter.cut, "10.2.0.1"); cost > valueSize {
			t.Errorf("the reconnection has cost %d bytes, want less than one value", cost)
		}
	})
}

// countingReads is a store that counts the keys that its reads return.
type countingReads struct {
	faultyReads
	keys atomic.Int64
}

func (s *countingReads) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	res, err := s.faultyReads.Range(ctx, r)
	s.keys.Add(int64(len(res.KVs)))
	return res, err
}

func TestEndOfOutageNeedsNoDownload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := new(countingReads)
		s.Store = kvtest.NewModel(kv.Limits{})
		putValue(t, s, "app/v", "1")
		plain, err := config.Bind(t.Context(), s, "app/", field[int]{})
		must(t, err)
		defer plain.Close()
		cached, err := config.BindCached(t.Context(), s, "app/", field[int]{}, newCache(t))
		must(t, err)
		defer cached.Close()
		for _, outage := range []bool{true, false} {
			s.silent.Store(outage)
			time.Sleep(11 * time.Second)
			if (plain.Err() != nil) != outage || (cached.Err() != nil) != outage {
				t.Errorf("outage: %t: got the errors %v and %v", outage, plain.Err(), cached.Err())
			}
		}
		if got := s.keys.Load(); got != 2 {
			t.Errorf("the bindings have read %d keys, want one each", got)
		}
	})
}
