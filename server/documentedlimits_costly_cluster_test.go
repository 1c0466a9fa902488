//go:build netns

package server_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/cluster/memnet"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/internal/member/testhooks"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/poll"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// scarceVoter is one of three members whose memory use the test sets.
type scarceVoter struct {
	scarceMember
	name    string
	network *memnet.Network
	env     testhooks.Environment
	loading atomic.Bool // the member is in the middle of a snapshot
}

// slowLoader stops for five seconds after the first MiB of a snapshot.
type slowLoader struct {
	replica.Machine
	loading *atomic.Bool
}

func (l slowLoader) Restore(r io.Reader) error {
	return l.Machine.Restore(io.MultiReader(io.LimitReader(r, 1<<20), loadingPause{l.loading}, r))
}

type loadingPause struct{ active *atomic.Bool }

func (p loadingPause) Read([]byte) (int, error) {
	p.active.Store(true)
	defer p.active.Store(false)
	time.Sleep(5 * time.Second)
	return 0, io.EOF
}

// withSlowLoader extends an option, as withHeap does.
func withSlowLoader[C any](option func(*C), loading *atomic.Bool) func(*C) {
	return func(c *C) {
		option(c)
		config := reflect.ValueOf(c).Elem().FieldByName("Config").Addr().Interface().(*member.Config)
		config.Hooks.WrapMachine = func(m replica.Machine) replica.Machine { return slowLoader{m, loading} }
	}
}

func (v *scarceVoter) open(t *testing.T, limit int64) error {
	peers := map[string]string{"n0": "n0:2380", "n1": "n1:2380", "n2": "n2:2380"}
	own := peers[v.name]
	v.env.Dial = func(ctx context.Context, to string) (net.Conn, error) { return v.network.Dial(ctx, own, to) }
	node, err := concord.Open(testhooks.NewContext(t.Context(), &v.env), "/data",
		concord.Name(v.name), concord.Peers(own, peers), concord.PeerListener(v.network.Listen(own)),
		withSlowLoader(withHeap(concord.MemoryLimit(limit), v.heap.Load), &v.loading))
	if err != nil {
		return err
	}
	t.Cleanup(func() { _ = node.Close() })
	addrs, _ := start(t, node, node, server.Config{})
	v.defaultMember = defaultMember{browser: newBrowser(t, addrs[0].String()), node: node, addr: addrs[0].String()}
	return nil
}

func startScarceVoters(t *testing.T, limit int64) (leader, follower, other *scarceVoter) {
	network, began := memnet.New(), time.Now()
	var voters [3]*scarceVoter
	var errs [3]error
	var opening sync.WaitGroup
	for i := range voters {
		voters[i] = &scarceVoter{
			scarceMember: scarceMember{heap: new(atomic.Int64)}, name: fmt.Sprint("n", i), network: network,
			env: testhooks.Environment{Files: new(vfs.Mem), Now: func() int64 { return int64(time.Since(began)) }},
		}
		opening.Go(func() { errs[i] = voters[i].open(t, limit) })
	}
	opening.Wait()
	must(voters, errors.Join(errs[:]...))(t)
	time.Sleep(10 * time.Second)
	i := slices.IndexFunc(voters[:], func(v *scarceVoter) bool { return v.node.Status().Leader == v.node.Status().Member })
	if i < 0 {
		t.Fatal("no leader after 10s")
	}
	return voters[i], voters[(i+1)%3], voters[(i+2)%3]
}

// awaitSnapshot lets v miss a write, and returns while v loads a snapshot of the leader.
func (v *scarceVoter) awaitSnapshot(t *testing.T, leader *scarceVoter, limit int64) {
	v.must(nil, v.node.Close())
	for range 2 {
		leader.fill("missed", 0, 0, "")
		time.Sleep(10 * time.Second)
		v.must(nil, leader.env.Member.CutLog(t.Context()))
	}
	v.must(nil, v.open(t, limit))
	poll.Until(t, "the follower loads a snapshot", v.loading.Load)
}

func TestCostlyNumberOfMemoryForPausing(t *testing.T) {
	for percent, want := range map[float64]int{81.2: 201, 81.3: 429} {
		virtual.Subtest(t, fmt.Sprint(percent), func(t *testing.T) {
			leader, full, other := startScarceVoters(t, hundredMiB)
			leader.expect("PUT /v1/keys/first", "", "", 201, "") // the first key allocates pages
			time.Sleep(time.Second)
			other.use(percent)
			full.use(88)
			leader.expect("PUT /v1/keys/after", "", "", want, "")
			time.Sleep(time.Second)
			full.expect("GET /v1/keys/after?consistency=eventual", "", "", 404, "")
		})
	}
}

func TestCostlyNumberOfMemoryBeforeSnapshot(t *testing.T) {
	for percent, wantWait := range map[int64]bool{24: false, 26: true} {
		virtual.Subtest(t, fmt.Sprint(percent), func(t *testing.T) {
			leader, follower, _ := startScarceVoters(t, hundredMiB)
			leader.expect("PUT /v1/keys/old", "", "1", 201, "")
			leader.storeUpTo(25 << 20)
			follower.awaitSnapshot(t, leader, follower.node.Status().MemoryBytes*100/percent)
			follower.expect("GET /v1/keys/old?consistency=eventual", "", "", 200, "1")
			if waited := !follower.loading.Load(); waited != wantWait {
				t.Errorf("the read has waited for the snapshot: %v, want %v", waited, wantWait)
			}
		})
	}
}

// The limit applies only to a snapshot that has come from a leader.
func TestCostlyNumberOfSnapshotBytesAtStartup(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		leader, follower, _ := startScarceVoters(t, 0)
		leader.storeUpTo(80 << 20)
		follower.awaitSnapshot(t, leader, 0)
		time.Sleep(10 * time.Second)
		// A start with a sufficient limit shows how much memory the data needs.
		follower.must(nil, follower.env.Member.Kill())
		follower.must(nil, follower.open(t, hundredMiB))
		size := follower.node.Status().MemoryBytes
		follower.must(nil, follower.env.Member.Kill())
		// The threshold is not sharp, so the message must confirm the eighth.
		limit := size * 100 / 120
		want := fmt.Sprintf("needs more than %d MiB", limit*9/8>>20)
		if err := follower.open(t, limit); err == nil || !strings.Contains(err.Error(), want) {
			t.Fatalf("%d bytes, 20 %% above the limit: got %v, want %q", size, err, want)
		}
		follower.must(nil, follower.open(t, size*100/112))
		follower.expect("GET /v1/keys/missed00000?consistency=eventual", "", "", 200, "")
	})
}
