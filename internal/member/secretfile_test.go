package member

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/cluster/secret"
	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/test/harness/loopback"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

// secretFileCluster is a cluster in which each member has its own copy of the secret file.
type secretFileCluster struct {
	*discoveryCluster
	files []string
}

func newSecretFileCluster(t *testing.T, first string) *secretFileCluster {
	r := &secretFileCluster{discoveryCluster: newRealDiscoveryCluster(t, 3, 3)}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	var group sync.WaitGroup
	for i := range r.nodes {
		r.files = append(r.files, filepath.Join(t.TempDir(), "secret"))
		r.write(i, first)
	}
	for i := range r.nodes {
		group.Go(func() {
			fast := func(c *Config) {
				c.Cluster.Secret = ""
				c.Hooks.SecretPoll = 5 * time.Millisecond
			}
			// The long election timeout prevents elections on a slow machine.
			n, err := r.tryOpen(ctx, i, fast, SecretFile(r.files[i]), Timing(100*time.Millisecond, 20*time.Second))
			if err == nil {
				r.nodes[i] = n
				err = n.Ready(ctx)
			}
			if err != nil {
				t.Errorf("open member %d: %v", i+1, err)
			}
		})
	}
	group.Wait()
	if t.Failed() {
		t.FailNow()
	}
	return r
}

// write replaces the secret file of a member atomically.
func (r *secretFileCluster) write(i int, text string) {
	r.t.Helper()
	if err := os.WriteFile(r.files[i]+".new", []byte(text), 0o600); err != nil {
		r.t.Fatal(err)
	}
	if err := os.Rename(r.files[i]+".new", r.files[i]); err != nil {
		r.t.Fatal(err)
	}
}

// usesSecrets reports whether the connections of a member in both directions to both other members
// were all authenticated with the secrets in ring.
func usesSecrets(n *Node, ring *secret.Ring) bool {
	const minConns = 12
	conns, accepted := 0, 0
	n.peerTLS.CloseUnless(func(state *tls.ConnectionState) bool {
		conns++
		if ring.Accepts(state) {
			accepted++
		}
		return true
	})
	return conns >= minConns && accepted == conns
}

// TestChangeSecret changes the cluster secret while clients write to all members. No write may
// fail, and the leader may not change. At the end, all connections use the new secret.
func TestChangeSecret(t *testing.T) {
	need.Long(t)
	t.Parallel()
	old, next := secret.New(), secret.New()
	r := newSecretFileCluster(t, old)
	r.put(0, "before")
	before := r.nodes[0].Status()

	ctx, stop := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	var writes [3]atomic.Int64
	for i, n := range r.nodes {
		writers.Go(func() {
			for ctx.Err() == nil {
				if _, err := n.Put(t.Context(), fmt.Sprintf("key-%d", i), fmt.Sprint(writes[i].Load())); err != nil {
					t.Errorf("put on member %d: %v", i+1, err)
					return
				}
				writes[i].Add(1)
			}
		})
	}
	for _, text := range []string{old + "\n" + next + "\n", next + "\n" + old + "\n", next + "\n"} {
		for i, n := range r.nodes {
			r.write(i, text)
			want := fmt.Sprint(newRing(t, text).IDs())
			poll.Until(r.t, "the member has read the secret file", func() bool { return fmt.Sprint(n.keys.IDs()) == want })
			count := writes[i].Load()
			poll.Until(r.t, "20 more writes", func() bool { return writes[i].Load() > count+20 || t.Failed() })
		}
	}
	// Some connections used the old secret until the last member had the last file.
	for _, n := range r.nodes {
		poll.Until(r.t, "all connections use the new secret", func() bool { return usesSecrets(n, newRing(t, next)) })
	}
	stop()
	writers.Wait()
	after := r.nodes[0].Status()
	if after.Leader != before.Leader {
		t.Errorf("leader %v, want %v as before the change", after.Leader, before.Leader)
	}
	if after.Term != before.Term {
		t.Errorf("term %d, want %d as before the change", after.Term, before.Term)
	}
	for i := range r.nodes {
		r.checkKeys(i, "before", "key-0", "key-1", "key-2")
	}

	r.dirs = append(r.dirs, filepath.Join(t.TempDir(), "data"))
	r.addrs = append(r.addrs, loopback.For(r.t))
	short, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if n, err := r.tryOpen(short, 3, Secret(old)); err == nil {
		t.Errorf("a process with the old secret has joined as member %v; close: %v", n.id, n.Close())
	}
}

// newRing returns the secrets in the text of a secret file.
func newRing(t *testing.T, text string) *secret.Ring {
	t.Helper()
	ring, err := secret.NewRing("test", text)
	if err != nil {
		t.Fatal(err)
	}
	return ring
}

// TestRemovedSecretClosesConnections checks that a member closes the connections that were
// authenticated with a secret that is no longer in the secret file.
func TestRemovedSecretClosesConnections(t *testing.T) {
	need.Long(t)
	t.Parallel()
	old, next := secret.New(), secret.New()
	r := newSecretFileCluster(t, next+"\n"+old)
	ring := newRing(t, old+"\n"+next) // the first secret is the one that a client uses
	node := r.nodes[0]
	client := transport.New(transport.Config{
		ID: 999, Cluster: uint64(node.Status().Cluster), Listener: newListener(t), Handler: newPeerHandler(time.Second),
		Dial: dialWith(TLSConfig{Client: ring.Client}),
	})
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- client.Run(ctx) }()
	defer func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}()
	client.SetPeer(uint64(node.id), r.addrs[0])
	poll.Until(r.t, "the client is connected", func() bool { return client.Peers()[0].Connected })
	for i := range r.nodes {
		r.write(i, next)
	}
	poll.Until(r.t, "the client is disconnected", func() bool { return !client.Peers()[0].Connected && client.Peers()[0].Err != nil })
	r.put(1, "after")
}

func newListener(t *testing.T) net.Listener {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// TestInvalidSecretFile checks that a running member retains its secrets if the secret file is
// invalid or missing.
func TestInvalidSecretFile(t *testing.T) {
	need.Long(t)
	t.Parallel()
	good := secret.New()
	r := newSecretFileCluster(t, good)
	want := fmt.Sprint(r.nodes[0].keys.IDs())
	checkReload := func(file string) {
		t.Helper()
		changed, err := r.nodes[0].reloadSecret()
		if err == nil {
			t.Errorf("%s: no error", file)
		}
		if changed {
			t.Errorf("%s: the secrets have changed", file)
		}
	}
	for _, text := range []string{"", "short", "\n\n"} {
		r.write(0, text)
		checkReload(fmt.Sprintf("secret file with the text %q", text))
	}
	if err := os.Remove(r.files[0]); err != nil {
		t.Fatal(err)
	}
	checkReload("missing secret file")
	if got := fmt.Sprint(r.nodes[0].keys.IDs()); got != want {
		t.Errorf("the member uses the secrets %s, want %s", got, want)
	}
	r.put(0, "a")
	for name, opts := range map[string][]Option{
		"secret and secret file": {Secret(good), SecretFile(r.files[1])},
		"missing secret file":    {SecretFile(filepath.Join(t.TempDir(), "missing"))},
	} {
		if n, err := openWith(t.Context(), t.TempDir(), append(opts, Cluster("c"))...); err == nil {
			t.Errorf("%s: the member was opened; close: %v", name, n.Close())
		}
	}
}
