package member

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/concord-kv/concord/internal/cluster/discovery"
	"github.com/concord-kv/concord/internal/cluster/secret"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

// discoveryCluster is a cluster whose members find each other through seed addresses.
type discoveryCluster struct {
	t      *testing.T
	net    testNetwork
	timing Option
	secret string
	size   int
	addrs  []string // listen addresses
	dirs   []string
	nodes  []*Node
}

// newDiscoveryCluster returns a cluster for a test in virtual time. Its members do not gossip.
func newDiscoveryCluster(t *testing.T, processes, size int) *discoveryCluster {
	return newDiscoveryClusterOn(t, newVirtualNetwork(0), Timing(20*time.Millisecond, 200*time.Millisecond), processes, size)
}

// newRealDiscoveryCluster returns a cluster with real sockets and gossip, for a test in real time.
func newRealDiscoveryCluster(t *testing.T, processes, size int) *discoveryCluster {
	return newDiscoveryClusterOn(t, realNetwork{t}, slowElections(), processes, size)
}

func newDiscoveryClusterOn(t *testing.T, network testNetwork, timing Option, processes, size int) *discoveryCluster {
	f := &discoveryCluster{t: t, net: network, timing: timing, secret: secret.New(), size: size, nodes: make([]*Node, processes)}
	for range processes {
		f.addrs = append(f.addrs, f.net.newAddr())
		f.dirs = append(f.dirs, filepath.Join(t.TempDir(), "data"))
	}
	t.Cleanup(func() {
		for i := range f.nodes {
			f.close(i)
		}
	})
	return f
}

// tryOpen opens a member and returns an error if that fails.
func (f *discoveryCluster) tryOpen(ctx context.Context, i int, more ...Option) (*Node, error) {
	name := fmt.Sprintf("n%d", i+1)
	opts := []Option{
		Name(name), Secret(f.secret), f.timing, withSmallLogFiles,
		Logger(slog.New(slog.NewTextHandler(testWriter{f.t}, nil)).With("member", name)),
		Cluster("test", Size(f.size), Join(f.addrs...), Listen(f.addrs[i]), Gossip("127.0.0.1:0"), NoMulticast()),
	}
	return openWith(ctx, f.dirs[i], slices.Concat(opts, more, []Option{f.net.attach})...)
}

func (f *discoveryCluster) open(indexes ...int) {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(f.t.Context(), 2*time.Minute)
	defer cancel()
	var group sync.WaitGroup
	for _, i := range indexes {
		group.Go(func() {
			n, err := f.tryOpen(ctx, i)
			if err == nil {
				f.nodes[i] = n
				err = n.Ready(ctx)
			}
			if err != nil {
				f.t.Errorf("open member %d: %v", i+1, err)
			}
		})
	}
	group.Wait()
	if f.t.Failed() {
		f.t.FailNow()
	}
}

func (f *discoveryCluster) close(i int) {
	if f.nodes[i] != nil {
		if err := f.nodes[i].Close(); err != nil {
			f.t.Errorf("close member %d: %v", i+1, err)
		}
		f.nodes[i] = nil
	}
}

// removeData deletes the data directory of a closed member.
func (f *discoveryCluster) removeData(i int) {
	if err := os.RemoveAll(f.dirs[i]); err != nil {
		f.t.Fatal(err)
	}
}

// waitMembers waits until check returns no error for the member list of the member at.
func (f *discoveryCluster) waitMembers(at int, check func([]kv.Member) error) {
	f.t.Helper()
	deadline := time.Now().Add(time.Minute)
	for {
		members := f.nodes[at].machine.Members()
		err := check(members)
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			f.t.Fatalf("%v: %+v", err, members)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// hasVoters returns a check for waitMembers.
func hasVoters(want int) func([]kv.Member) error {
	return func(members []kv.Member) error {
		n := 0
		for _, m := range members {
			if !m.Learner {
				n++
			}
		}
		if n != want {
			return fmt.Errorf("%d of %d members are voters, want %d", n, len(members), want)
		}
		return nil
	}
}

func (f *discoveryCluster) put(i int, key string) {
	f.t.Helper()
	if _, err := f.nodes[i].Put(f.t.Context(), key, "1"); err != nil {
		f.t.Fatalf("put on member %d: %v", i+1, err)
	}
}

// checkKeys checks that the keys exist. The reads are linearizable.
func (f *discoveryCluster) checkKeys(i int, keys ...string) {
	f.t.Helper()
	for _, key := range keys {
		if _, err := f.nodes[i].Get(f.t.Context(), key, kv.Strong); err != nil {
			f.t.Errorf("get from member %d, key %s: %v", i+1, key, err)
		}
	}
}

// TestFormAndJoin checks that three processes with the same cluster name and secret form a cluster,
// that two more processes join it, and that a member without its data directory joins again with a
// new member ID.
func TestFormAndJoin(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		f := newDiscoveryCluster(t, 5, 3)
		f.open(0, 1, 2)
		f.put(0, "a")
		f.open(3, 4)
		f.put(4, "b")
		f.checkKeys(3, "a", "b")
		f.waitMembers(0, hasVoters(3))
		cluster := f.nodes[0].Status().Cluster

		old := f.nodes[1].id
		f.nodes[1].closing.killed.Store(true) // a clean stop would hand over the vote
		f.close(1)
		f.removeData(1)
		f.open(1)
		s := f.nodes[1].Status()
		if s.Member == old {
			t.Errorf("the member without data has its old ID %v, want a new one", old)
		}
		if s.Cluster != cluster {
			t.Errorf("the member without data joined cluster %v, want %v", s.Cluster, cluster)
		}
		f.waitMembers(1, func(members []kv.Member) error {
			for _, m := range members {
				if m.ID == old {
					return fmt.Errorf("the old member ID %v is still in the member list", old)
				}
				if m.ID == s.Member && m.Learner {
					return fmt.Errorf("the new member %v is still a learner", m.ID)
				}
			}
			return nil
		})
		f.waitMembers(1, hasVoters(3))
		f.put(1, "c")
		f.checkKeys(0, "a", "b", "c")
	})
}

// TestNewAddresses checks that members find each other after all of them were started at new
// addresses.
func TestNewAddresses(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		f := newDiscoveryCluster(t, 3, 3)
		f.open(0, 1, 2)
		f.put(0, "a")
		for i := range f.nodes {
			f.close(i)
			f.addrs[i] = f.net.newAddr()
		}
		f.open(2, 1, 0)
		f.put(1, "b")
		f.checkKeys(2, "a", "b")
		f.waitMembers(0, func(members []kv.Member) error {
			for i, n := range f.nodes {
				want := []string{f.addrs[i]}
				for _, m := range members {
					if m.ID == n.id && !slices.Equal(m.PeerAddrs, want) {
						return fmt.Errorf("addresses of %s in the member list: %q, want %q", m.Name, m.PeerAddrs, want)
					}
				}
			}
			return nil
		})
	})
}

// TestGrowFromOneMember checks that a cluster of one member has three voters after two more members
// have joined.
func TestGrowFromOneMember(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		f := newDiscoveryCluster(t, 3, 1)
		f.open(0)
		f.put(0, "a")
		f.open(1)
		f.open(2)
		f.waitMembers(2, hasVoters(3))
		f.checkKeys(2, "a")
	})
}

// slowResolver responds later than a search for a cluster usually ends.
type slowResolver struct{ discovery.Resolver }

func (slowResolver) LookupNetIP(context.Context, string, string) ([]netip.Addr, error) {
	time.Sleep(4 * time.Second)
	return []netip.Addr{netip.MustParseAddr("127.0.0.1")}, nil
}

func TestSlowSeedCausesNoSecondCluster(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		f := newDiscoveryCluster(t, 2, 1)
		f.nodes[0] = succeeds[*Node](t)(f.tryOpen(t.Context(), 0, func(c *Config) { c.Cluster.SeedAddrs = nil }))
		f.nodes[1] = succeeds[*Node](t)(f.tryOpen(t.Context(), 1, func(c *Config) {
			c.newDiscovery = func(cfg discovery.Config) (*discovery.Discovery, error) {
				cfg.Seeds = discovery.Seeds{Addrs: []string{strings.Replace(f.addrs[0], "127.0.0.1", "n1.test", 1)}, Resolver: slowResolver{}}
				return discovery.New(cfg)
			}
		}))
		if members := f.nodes[0].machine.Members(); len(members) != 2 {
			t.Errorf("the second member has not joined the first one: %+v", members)
		}
	})
}

// TestRemovedMemberJoinsAgain checks that a member that was removed while it was closed stops at
// its next start. The start after that renames the data directory, and the member joins with a new
// member ID.
func TestRemovedMemberJoinsAgain(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		f := newDiscoveryCluster(t, 4, 3)
		f.open(0, 1, 2, 3)
		old := f.nodes[3].id
		f.close(3)
		if err := f.nodes[0].RemoveMember(t.Context(), old); err != nil {
			t.Fatal(err)
		}
		n, err := f.tryOpen(t.Context(), 3)
		if err != nil {
			t.Fatal(err)
		}
		<-n.Done()
		if err := n.Err(); !errors.Is(err, ErrRemoved) {
			t.Fatalf("error of the removed member: %v, want %v", err, ErrRemoved)
		} else if want := "joins with a new member ID"; !strings.Contains(err.Error(), want) {
			t.Fatalf("error %q does not contain %q", err, want)
		}
		if err := n.Close(); err != nil {
			t.Fatal(err)
		}
		f.open(3)
		if f.nodes[3].id == old {
			t.Errorf("the member has its old ID %v, want a new one", old)
		}
		renamed, err := filepath.Glob(f.dirs[3] + ".*")
		if err != nil || len(renamed) != 1 {
			t.Errorf("renamed data directories: %q, error %v; want one directory", renamed, err)
		}
	})
}

// TestListenerIsReopened checks that a member that renames its data directory and tries again
// listens on the address of the listener that it was configured with. The first attempt has closed
// that listener.
func TestListenerIsReopened(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for name, prepare := range map[string]func(f *discoveryCluster){
		"damaged": func(f *discoveryCluster) {
			f.close(2)
			if err := os.RemoveAll(filepath.Join(f.dirs[2], "wal")); err != nil {
				f.t.Fatal(err)
			}
		},
		"removed": func(f *discoveryCluster) {
			if err := f.nodes[0].RemoveMember(f.t.Context(), f.nodes[2].id); err != nil {
				f.t.Fatal(err)
			}
			<-f.nodes[2].Done()
			f.close(2)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newRealDiscoveryCluster(t, 3, 3)
			f.open(0, 1, 2)
			prepare(f)
			l, err := net.Listen("tcp", f.addrs[2])
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			f.nodes[2], err = f.tryOpen(ctx, 2, Rejoin(), PeerListener(l), func(c *Config) { c.Cluster.Listen = "" })
			if err != nil {
				t.Fatal(err)
			}
			if err := f.nodes[2].Ready(ctx); err != nil {
				t.Fatal(err)
			}
			if got := f.nodes[2].cfg.PeerListener.Addr().String(); got != f.addrs[2] {
				t.Errorf("the member listens on %s, want %s", got, f.addrs[2])
			}
			f.put(2, "a")
		})
	}
}

// TestForeignProcesses checks that a process with another secret cannot join, and that a data
// directory cannot be opened with another cluster name.
func TestForeignProcesses(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		f := newDiscoveryCluster(t, 4, 3)
		f.open(0, 1, 2)
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		if n, err := f.tryOpen(ctx, 3, Secret(secret.New())); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("open with another secret: %v, %v; want error %v", n, err, context.DeadlineExceeded)
		}
		f.waitMembers(0, func(members []kv.Member) error {
			if len(members) != 3 {
				return fmt.Errorf("%d members, want 3", len(members))
			}
			return nil
		})
		f.close(2)
		for name, opts := range map[string][]Option{
			"another cluster name": {Cluster("other", Listen(f.addrs[2]), NoMulticast())},
			"no cluster name":      {func(c *Config) { c.Cluster, c.newDiscovery = ClusterConfig{}, nil }},
		} {
			if n, err := f.tryOpen(t.Context(), 2, opts...); kv.CodeOf(err) != kv.FailedPrecondition {
				t.Errorf("open with %s: %v, %v; want code %v", name, n, err, kv.FailedPrecondition)
			}
		}
	})
}

// TestListenerIsClosedAfterError checks that the configured listener is closed if the member cannot
// be opened.
func TestListenerIsClosedAfterError(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "data")
	other := open(t, dir) // locks the data directory
	defer other.Close()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	if n, err := openWith(t.Context(), dir, PeerListener(l), Secret(secret.New()), Cluster("a", NoMulticast())); err == nil {
		t.Fatalf("two members have opened the same data directory; close: %v", n.Close())
	}
	if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("accept: %v, want %v", err, net.ErrClosed)
	}
}

func TestInvalidClusterOptions(t *testing.T) {
	t.Parallel()
	good := secret.New()
	for want, opts := range map[string][]Option{
		"has no secret":                             {Cluster("a")},
		"at least 16 bytes":                         {Cluster("a"), Secret("short")},
		"invalid cluster size":                      {Cluster("a", Size(100)), Secret(good)},
		"invalid cluster name":                      {Cluster("a b"), Secret(good)},
		"use one of them":                           {Cluster("a"), Secret(good), Peers("127.0.0.1:1", map[string]string{"n1": "127.0.0.1:1"})},
		"cannot use manual member management":       {Cluster("a"), Secret(good), OperatorManaged()},
		"invalid advertised address":                {Cluster("a", Listen("127.0.0.1:0", "host")), Secret(good)},
		"listen for connections from other members": {Cluster("a", Listen("256.0.0.1:0")), Secret(good)},
		"must be HOST or HOST:PORT":                 {Cluster("a", Listen("127.0.0.1:0"), Join("a:b:c")), Secret(good)},
		"gossip address":                            {Cluster("a", Listen("127.0.0.1:0"), Gossip("nowhere")), Secret(good)},
	} {
		n, err := openWith(t.Context(), filepath.Join(t.TempDir(), "data"), opts...)
		if err == nil {
			t.Errorf("no error, want one that contains %q; close: %v", want, n.Close())
		} else if !strings.Contains(err.Error(), want) {
			t.Errorf("error %q does not contain %q", err, want)
		}
	}
}

func TestDiscoveryResult(t *testing.T) {
	t.Parallel()
	n1 := discovery.Announcement{Cluster: "c", ClusterID: 5, ID: 1, Name: "n1", PeerAddrs: []string{"h:1"}, ClientAddrs: []string{"h:2"}, Version: "1.0.0"}
	n2 := discovery.Announcement{Cluster: "c", ClusterID: 6, ID: 2, Name: "n2"}
	got := discoveryResult(&discovery.ScanResult{
		Processes: []discovery.Process{{Announcement: n1, Source: "seeds", From: "h:1"}},
		Foreign:   []discovery.ForeignProcess{{Cluster: "other", Reason: discovery.OtherCluster, Addr: "a:9", Source: "multicast4"}},
		Conflicts: []discovery.Conflict{{Kind: discovery.TwoClusters, A: n1, B: n2}},
		Problems: []discovery.Problem{
			{Source: "gossip", Err: errors.New("no port")},
			{Source: "seeds", Target: "h:3", Err: errors.New("no process")},
		},
	})
	want := DiscoveryResult{
		Processes: []DiscoveredProcess{
			{Cluster: "c", Member: 1, Name: "n1", ClusterID: 5, PeerAddrs: []string{"h:1"}, ClientAddrs: []string{"h:2"}, Version: "1.0.0", From: "h:1", Source: "seeds"},
			{Cluster: "other", Stranger: string(discovery.OtherCluster), From: "a:9", Source: "multicast4"},
		},
		Problems: []string{
			"two clusters with the same name and secret: n1 (5) and n2 (6)", "gossip: no port",
			"seeds h:3: no process",
		},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("discovery result (-want +got):\n%s", diff)
	}
}

func TestDiscoverWithInvalidOptions(t *testing.T) {
	t.Parallel()
	for name, opts := range map[string][]Option{
		"no cluster name":      {Secret("0123456789abcdef")},
		"no secret":            {Cluster("c")},
		"short secret":         {Cluster("c"), Secret("short")},
		"invalid cluster name": {Cluster("a b"), Secret("0123456789abcdef")},
	} {
		if _, err := discover(t.Context(), time.Millisecond, opts...); kv.CodeOf(err) != kv.InvalidArgument {
			t.Errorf("%s: %v, want code %v", name, err, kv.InvalidArgument)
		}
	}
}

func TestOpenNamesMissingMembers(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		f := newDiscoveryCluster(t, 1, 3)
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		_, err := f.tryOpen(ctx, 0)
		if want := "found 1 of the 3 that form the cluster"; !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v, want a deadline error that contains %q", err, want)
		}
	})
}

// Members with different secrets report the cause on both sides, at the default log level and only
// once.
func TestDifferentSecretsAreReported(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		f := newDiscoveryCluster(t, 2, 1)
		logs := [2]*logBuffer{{}, {}}
		for i, log := range logs {
			f.openMember(i, Secret(secret.New()), Logger(slog.New(slog.NewTextHandler(log, nil))), func(c *Config) { c.Cluster.ListenFirst = -1 })
		}
		deadline := time.Now().Add(time.Minute)
		for i := range logs {
			const cause = "uses another secret or another cluster name; use the same name and secret on all members"
			for !strings.Contains(logs[i].String(), cause) {
				if time.Now().After(deadline) {
					t.Fatalf("the log of member %d does not contain %q:\n%s", i+1, cause, logs[i])
				}
				time.Sleep(10 * time.Millisecond)
			}
		}
	})
}

// logBuffer contains the log output of a member.
type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *logBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

func TestWaitingMemberFollowsItsAddress(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		f := newDiscoveryCluster(t, 2, 2)
		unreachable := f.net.newAddr()
		var hasNetwork atomic.Bool
		lateNetwork := func(c *Config) {
			c.OnWaiting = func(string) { hasNetwork.Store(true) }
			c.Hooks.Advertise = func(addr string) ([]string, error) {
				if hasNetwork.Load() {
					return []string{addr}, nil
				}
				return []string{unreachable}, nil
			}
		}
		ctx, cancel := context.WithCancel(t.Context())
		var opening sync.WaitGroup
		defer opening.Wait()
		defer cancel()
		var err error
		opening.Go(func() { f.nodes[0], err = f.tryOpen(ctx, 0, lateNetwork) })
		poll.Until(t, "the member starts again", func() bool {
			id, _ := memberfile.Load(vfs.OS(), f.dirs[0])
			return id.StartCount == 2
		})
		f.open(1)
		opening.Wait()
		if err != nil {
			t.Fatal(err)
		}
		if got := f.nodes[1].listedAddrs(f.nodes[0].id); !slices.Equal(got, f.addrs[:1]) {
			t.Errorf("listed addresses: %v, want %v", got, f.addrs[:1])
		}
	})
}
