package member

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/concord-kv/concord/kv"
)

func TestOwnAddr(t *testing.T) {
	const r = Release("db-2-headless.drill.svc")
	for addr, want := range map[string]string{
		"db-2-1.db-2-headless.drill.svc:2380":                 "db-2-1.db-2-headless.drill.svc:2380",
		"db-2-10.db-2-headless.prod.svc:2380":                 "db-2-10.db-2-headless.drill.svc:2380",
		"https://a-0.a-headless.drill.svc.cluster.local:2379": "https://db-2-0.db-2-headless.drill.svc.cluster.local:2379",
		"10.0.0.1:2380":         "10.0.0.1:2380",
		"db-0.example.com:2380": "db-0.example.com:2380",
	} {
		if got := r.ownAddr(addr); got != want {
			t.Errorf("%s: got %s, want %s", addr, got, want)
		}
		if got := Release("").ownAddr(addr); got != addr {
			t.Errorf("%s outside of a release: got %s", addr, got)
		}
	}
}

// pods returns the options of the members of a test cluster in a namespace. dns maps the addresses
// of pods to listeners.
func pods(c *testCluster, namespace string, dns map[string]string) Option {
	listeners, addrs := c.peers, map[string]string{}
	for i := range c.nodes {
		addrs[c.name(i)] = fmt.Sprintf("db-%d.db-headless.%s.svc:2380", i, namespace)
		dns[addrs[c.name(i)]] = listeners[c.name(i)]
	}
	return func(cfg *Config) {
		cfg.Host.Release = Release("db-headless." + namespace + ".svc")
		cfg.Peers, cfg.ClientAddrs = addrs, []string{strings.Replace(addrs[cfg.Name], "2380", "2379", 1)}
		cfg.Hooks.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			if !strings.Contains(addr, namespace) {
				c.t.Errorf("a pod in %s connects to %s", namespace, addr)
			}
			return c.net.dial(ctx, dns[addr])
		}
	}
}

func TestCopyOfNamespaceIsASeparateCluster(t *testing.T) {
	t.Parallel()
	for name, opts := range map[string][]Option{"serve": nil, "etcd": {OperatorManaged()}} {
		t.Run(name, func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				dns := map[string]string{}
				prod := newTestCluster(t, 3, fastElections())
				drill := newTestClusterOn(t, prod.net, 3, fastElections())
				prod.opts = slices.Concat(prod.opts, opts, []Option{pods(prod, "prod", dns)})
				drill.opts = slices.Concat(drill.opts, opts, []Option{pods(drill, "drill", dns)})
				prod.openAll()
				prod.put(0, "before")
				for i := range prod.nodes {
					prod.close(i)
					drill.dirs[i] = prod.image(i)
				}
				prod.openAll()
				drill.start(0)
				drill.open(1)
				members, err := drill.nodes[1].Members(t.Context())
				checkErr(t, "members", err, nil)
				for view := range drill.nodes[1].Follow(t.Context()) {
					members = append(members, view.Members...)
					break
				}
				if slices.ContainsFunc(members, func(m kv.Member) bool { return strings.Contains(fmt.Sprint(m.ClientAddrs), "prod") }) {
					t.Errorf("the copy lists a client address of the original: %v", members)
				}
				drill.open(2)
				drill.put(2, "drill")
				if name == "etcd" { // with serve, the addresses change only after a backup scheduler has paused
					for _, n := range drill.nodes {
						drill.waitEntry(n.id, func(m kv.Member) bool { return !strings.Contains(fmt.Sprint(m.PeerAddrs), "prod") })
					}
				}
				checkValue(t, drill.nodes[0], "before", "1")
				_, err = prod.nodes[0].Get(t.Context(), "drill", kv.Strong)
				checkErr(t, "read the key of the copy in the original", err, kv.ErrKeyNotFound)
			})
		})
	}
}
