package config_test

import (
	"context"
	"errors"
	"iter"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/config"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
)

type database struct {
	Host string `json:"host"`
	Port uint16 `json:"port"`
}

type settings struct {
	Name    string        `json:"name"`
	Timeout time.Duration `json:"timeout"`
	Debug   bool
	Hosts   []string `json:"hosts"`
	DB      database `json:"db"`
	Ignored string   `json:"-"`
}

func (s *settings) Validate() error {
	if s.Timeout < 0 {
		return errors.New("the timeout is negative")
	}
	return nil
}

// openNode opens an embedded member.
func openNode(t *testing.T) *concord.Node {
	t.Helper()
	n, err := concord.Open(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Close() })
	if err := n.Ready(t.Context()); err != nil {
		t.Fatal(err)
	}
	return n
}

// dial serves a member, and returns a client for it.
func dial(t *testing.T, n *concord.Node) *client.Client {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s, err := server.New(n, n, server.Config{Listeners: []net.Listener{l}})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	c, err := client.New(client.Config{Endpoints: []string{l.Addr().String()}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = c.Close()
		cancel()
		<-done
	})
	return c
}

func TestEmbedded(t *testing.T) { testStore(t, openNode(t), func() {}) }

func TestClient(t *testing.T) { testStore(t, dial(t, openNode(t)), func() {}) }

// TestLeaderKilled kills the leader while a follower follows the configuration.
func TestLeaderKilled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := concordtest.Start(t, 3)
		leader := c.Leader()
		testStore(t, c.Node((leader+1)%3), func() {
			c.Kill(leader)
			c.Leader()
		})
	})
}

// testStore uses all functions of the package with a store. It calls disturb in between.
func testStore(t *testing.T, s kv.Store, disturb func()) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	put := func(key, value string) {
		t.Helper()
		if _, err := kv.Put(ctx, s, key, value); err != nil {
			t.Fatal(err)
		}
	}
	put("app/name", "web")
	put("app/db/port", "5432")
	put("other", "x")
	views, stop := iter.Pull2(config.Follow(ctx, s, "app/"))
	defer stop()
	expectView(t, views, []string{"db/port", "name"}, "db/port=5432 name=web")

	b, err := config.Bind(ctx, s, "app/", settings{Timeout: time.Second, DB: database{Host: "localhost", Port: 1}})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	if got := b.Get(); got.Name != "web" || got.Timeout != time.Second || got.DB != (database{"localhost", 5432}) {
		t.Errorf("initial value %+v", got)
	}
	disturb()
	put("app/timeout", "2m")
	awaitValue(t, ctx, b, func(s settings, err error) bool { return err == nil && s.Timeout == 2*time.Minute })
	put("app/timeout", "soon")
	awaitValue(t, ctx, b, func(s settings, err error) bool {
		return err != nil && strings.Contains(err.Error(), `"app/timeout"`) && s.Timeout == 2*time.Minute
	})
	put("app/timeout", "-1s")
	awaitValue(t, ctx, b, func(s settings, err error) bool {
		return err != nil && err.Error() == "the timeout is negative" && s.Timeout == 2*time.Minute
	})
	if _, err := kv.Delete(ctx, s, "app/timeout"); err != nil {
		t.Fatal(err)
	}
	awaitValue(t, ctx, b, func(s settings, err error) bool { return err == nil && s.Timeout == time.Second })
	for _, timeout := range []string{" timeout=2m", " timeout=soon", " timeout=-1s", ""} {
		expectView(t, views, []string{"timeout"}, "db/port=5432 name=web"+timeout)
	}
	testUpdates(t, ctx, s)
}

// testUpdates updates a counter from several goroutines.
func testUpdates(t *testing.T, ctx context.Context, s kv.Store) {
	type counter struct{ N int }
	var running sync.WaitGroup
	for range 4 {
		running.Go(func() {
			for range 5 {
				if _, err := config.Update(ctx, s, "counter", func(c *counter) error { c.N++; return nil }); err != nil {
					t.Error(err)
				}
			}
		})
	}
	running.Wait()
	b, err := config.BindJSON(ctx, s, "counter", counter{})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	if got := b.Get().N; got != 20 {
		t.Errorf("the counter is %d after 20 updates", got)
	}
}

func expectView(t *testing.T, next func() (*config.View, error, bool), changed []string, want string) {
	t.Helper()
	v, err, ok := next()
	if err != nil || !ok {
		t.Fatalf("the views have ended: %v", err)
	}
	var keys []string
	for _, name := range slices.Sorted(maps.Keys(v.Keys)) {
		keys = append(keys, name+"="+string(v.Keys[name].Value))
	}
	if got := strings.Join(keys, " "); got != want || !slices.Equal(v.Changed, changed) {
		t.Errorf("view %q with the changes %q, want %q with %q", got, v.Changed, want, changed)
	}
}

func awaitValue(t *testing.T, ctx context.Context, b *config.Binding[settings], ok func(settings, error) bool) {
	t.Helper()
	for value, err := range b.Changes(ctx) {
		if ok(value, err) {
			return
		}
	}
	t.Fatalf("the last value is %+v with the error %v", b.Get(), b.Err())
}

// compactingStore compacts the history before the second watch starts.
type compactingStore struct {
	*kvtest.Model
	watches int
}

func (s *compactingStore) Watch(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	s.watches++
	if s.watches > 1 {
		return s.Model.Watch(ctx, w)
	}
	return func(yield func(kv.WatchBatch, error) bool) {
		for _, key := range []string{"a", "b", "b", "c"} {
			if _, err := kv.Put(ctx, s, key, "2"); err != nil {
				yield(kv.WatchBatch{}, err)
				return
			}
		}
		res, err := kv.Delete(ctx, s, "c")
		if err == nil {
			_, err = s.Compact(ctx, res.Revision)
		}
		if err == nil {
			err = &kv.CompactedError{Compacted: res.Revision}
		}
		yield(kv.WatchBatch{}, err)
	}
}

func TestFollowAfterCompaction(t *testing.T) {
	s := &compactingStore{Model: kvtest.NewModel(kv.Limits{})}
	for _, key := range []string{"a", "c", "d"} {
		if _, err := kv.Put(t.Context(), s, key, "1"); err != nil {
			t.Fatal(err)
		}
	}
	views, stop := iter.Pull2(config.Follow(t.Context(), s, ""))
	defer stop()
	expectView(t, views, []string{"a", "c", "d"}, "a=1 c=1 d=1")
	expectView(t, views, []string{"a", "b", "c"}, "a=2 b=2 d=1")
}

func TestBindErrors(t *testing.T) {
	s := kvtest.NewModel(kv.Limits{})
	for key, value := range map[string]string{"app/db/port": "99999", "app/hosts": "a, b", "app/debug": "maybe"} {
		if _, err := kv.Put(t.Context(), s, key, value); err != nil {
			t.Fatal(err)
		}
	}
	_, err := config.Bind(t.Context(), s, "app/", settings{})
	for _, want := range []string{`"app/db/port" does not fit the type uint16: value out of range`, `"app/hosts"`, `"app/debug" does not fit the type bool`} {
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "99999") {
			t.Errorf("error %v, want %q without the value", err, want)
		}
	}
	if _, err := config.Bind(t.Context(), s, "app/", 7); kv.CodeOf(err) != kv.InvalidArgument {
		t.Errorf("a number instead of a struct: %v, want an invalid argument", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := config.BindJSON(ctx, s, "app/x", 7); !errors.Is(err, context.Canceled) {
		t.Errorf("with a canceled context: %v, want %v", err, context.Canceled)
	}
}

func TestUpdateRetainsOtherData(t *testing.T) {
	s := kvtest.NewModel(kv.Limits{})
	lease, err := s.Grant(t.Context(), kv.Grant{TTL: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	const before = `{"db":{"host":"a","port":1,"big":9007199254740993},"hosts":["x"],"other":{"a":null},"timeout":5}`
	if _, err := kv.Put(t.Context(), s, "k", before, kv.WithLease(lease.ID), kv.WithTTL(time.Minute)); err != nil {
		t.Fatal(err)
	}
	rev, err := config.Update(t.Context(), s, "k", func(s *settings) error {
		s.DB.Port, s.Name, s.Hosts = 2, "web", nil
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	k, err := kv.Get(t.Context(), s, "k", kv.Strong)
	const want = `{"db":{"big":9007199254740993,"host":"a","port":2},"hosts":null,"name":"web","other":{"a":null},"timeout":5}`
	if string(k.Value) != want || k.Lease != lease.ID || k.Expires == 0 || k.ModRevision != rev || err != nil {
		t.Errorf("after the update: %s with lease %v, expiry %v, revision %d (%v); want %s at %d", k.Value, k.Lease, k.Expires, k.ModRevision, err, want, rev)
	}
	same, err := config.Update(t.Context(), s, "k", func(*settings) error { return nil })
	if same != rev || err != nil {
		t.Errorf("an update without a change returned revision %d, %v; want %d", same, err, rev)
	}
	if _, err := config.Update(t.Context(), s, "k", func(*settings) error { return errNo }); !errors.Is(err, errNo) {
		t.Errorf("a rejected update returned %v, want %v", err, errNo)
	}
}

var errNo = errors.New("rejected")

// TestByteOrderMark reads values that come from files of Windows programs.
func TestByteOrderMark(t *testing.T) {
	type values struct {
		Host string
		Port int
		Tags []string
	}
	s := openNode(t)
	for key, value := range map[string]string{"app/host": "db1", "app/port": "80\r\n", "app/tags": `["a"]`, "all": `{"Port":1,"other":2}`} {
		if _, err := s.Put(t.Context(), key, "\uFEFF"+value); err != nil {
			t.Fatal(err)
		}
	}
	b, err := config.Bind(t.Context(), s, "app/", values{})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	if got := b.Get(); got.Host != "db1" || got.Port != 80 || len(got.Tags) != 1 {
		t.Errorf("got %#v, want db1, 80 and one tag", got)
	}
	if _, err := config.Update(t.Context(), s, "all", func(v *values) error { v.Port++; return nil }); err != nil {
		t.Fatal(err)
	}
	if k, err := s.Get(t.Context(), "all", kv.Strong); err != nil || string(k.Value) != `{"Port":2,"other":2}` {
		t.Errorf("got %q and %v, want the new port and the other field", k.Value, err)
	}
}
