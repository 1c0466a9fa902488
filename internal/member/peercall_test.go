package member

import (
	"context"
	"encoding/json"
	"maps"
	"net"
	"runtime/metrics"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/cluster/secret"
)

// FuzzPeerRequest sends requests of other members. It skips requests that change the cluster.
func FuzzPeerRequest(f *testing.F) {
	for _, seed := range []string{
		`{"meet":true}`, `{"figures":true}`, `{"judgement":true}`, `{"hashes":[1,2]}`, `{"memory":{}}`, `{}`, `null`,
		`{"join":{"id":"1","name":"n"}}`, `{"change":[{}],"caller":{}}`, `{"move":1}`,
	} {
		f.Add([]byte(seed))
	}
	n, err := openWith(context.Background(), f.TempDir(), Name("n1"))
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() {
		if err := n.Close(); err != nil {
			f.Error(err)
		}
	})
	const baseCost, costPerByte = 4 << 20, 512 // limits of the allocated memory
	f.Fuzz(func(t *testing.T, data []byte) {
		sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
		metrics.Read(sample)
		before := sample[0].Value.Uint64()
		var fields map[string]json.RawMessage
		decodeErr := json.Unmarshal(data, &fields)
		if fields["join"] == nil && fields["claim"] == nil && fields["change"] == nil {
			response, err := n.servePeerCall(data)
			if (err == nil) != (decodeErr == nil) {
				t.Errorf("servePeerCall(%q) = %q, %v; the JSON error is %v", data, response, err, decodeErr)
			}
			if err == nil && !json.Valid(response) {
				t.Errorf("servePeerCall(%q) = %q, which is not JSON", data, response)
			}
		}
		metrics.Read(sample)
		if cost := sample[0].Value.Uint64() - before; cost > uint64(baseCost+costPerByte*len(data)) {
			t.Errorf("a request of %d bytes allocated %d bytes", len(data), cost)
		}
	})
}

// withHostNames makes the members reach each other by names, whose lookups take the given time.
func withHostNames(lookupTime time.Duration) Option {
	return func(c *Config) {
		c.Peers = maps.Clone(c.Peers)
		for name, addr := range c.Peers {
			c.Peers[name] = strings.Replace(addr, "127.0.0.1", name+".test", 1)
		}
		c.Hooks.LookupHost = func(context.Context, string) ([]string, error) {
			time.Sleep(lookupTime)
			return []string{"127.0.0.1"}, nil
		}
	}
}

// Each lookup takes longer than an attempt to connect may take.
func TestJoinWithSlowLookups(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 1, withHostNames(5*time.Second))
		c.openAll()
		c.put(c.openNew(), "k")
		o, err := c.nodes[0].Overview(t.Context())
		if err != nil || o.Members[1].Report == nil {
			t.Errorf("status %+v (%v), want a report of the new member", o.Members, err)
		}
	})
}

// lateConn delays its first write, as a busy machine delays a TLS handshake.
type lateConn struct {
	net.Conn
	readyAt time.Time
}

func (c lateConn) Write(b []byte) (int, error) {
	time.Sleep(time.Until(c.readyAt))
	return c.Conn.Write(b)
}

func TestJoinWithSlowHandshakes(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		const delay = 1500 * time.Millisecond
		t.Cleanup(func() { time.Sleep(delay) }) // until the last writes have ended
		network := newVirtualNetwork(0)
		c := newTestClusterOn(t, network, 1, Secret(secret.New()), func(c *Config) {
			c.Hooks.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
				conn, err := network.dial(ctx, addr)
				return lateConn{conn, time.Now().Add(delay)}, err
			}
		})
		c.openAll()
		c.put(c.openNew(), "k")
	})
}
