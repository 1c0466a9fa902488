package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/bench"
)

// measurement contains the results of a load.
type measurement struct {
	*bench.Result
	usage
}

// add adds the results of a later measurement to m. An empty measurement changes nothing.
func (m *measurement) add(more measurement) {
	if m.Result == nil {
		*m = more
	} else if more.Result != nil {
		m.Add(more.Result)
		m.cpu += more.cpu
		m.switches += more.switches
	}
}

// timed calls run, and adds the CPU time and the context switches of the servers to its result.
func (c *servers) timed(run func() (*bench.Result, error)) (measurement, error) {
	before, err := c.usage()
	if err != nil {
		return measurement{}, err
	}
	r, err := run()
	after, usageErr := c.usage()
	return measurement{r, after.since(before)}, errors.Join(err, usageErr)
}

// result is the result of one round.
type result struct {
	rate     float64 // operations per second
	cpu      float64 // CPU time of all servers per operation, in microseconds
	switches float64 // context switches of all servers per operation
	p50, p99 time.Duration
}

func (m *measurement) result() result {
	r := m.per(float64(m.Latency.Count()))
	r.rate = m.Rate()
	r.p50 = m.Latency.Quantile(0.5)
	r.p99 = m.Latency.Quantile(0.99)
	return r
}

// call makes one request and checks the response.
type call func(ctx context.Context, c *clientv3.Client, key, value string) error

// operations contains the operations that can be measured. Reads use only existing keys.
var operations = map[string]call{
	"put": func(ctx context.Context, c *clientv3.Client, key, value string) error {
		_, err := c.Put(ctx, key, value)
		return err
	},
	"get": func(ctx context.Context, c *clientv3.Client, key, value string) error { return get(ctx, c, key, value) },
	"sget": func(ctx context.Context, c *clientv3.Client, key, value string) error {
		return get(ctx, c, key, value, clientv3.WithSerializable())
	},
	"limit": func(ctx context.Context, c *clientv3.Client, _, _ string) error {
		return list(ctx, c, "0", 10, clientv3.WithPrefix(), clientv3.WithLimit(10))
	},
	"limit-old": func(ctx context.Context, c *clientv3.Client, _, _ string) error {
		return list(ctx, c, "0", 10, clientv3.WithPrefix(), clientv3.WithLimit(10), clientv3.WithRev(oldRevision))
	},
	"prefix": func(ctx context.Context, c *clientv3.Client, key, _ string) error {
		return list(ctx, c, key[:5], 1000, clientv3.WithPrefix())
	},
	"keepalive": func(ctx context.Context, c *clientv3.Client, key, _ string) error {
		n, err := strconv.Atoi(key)
		if err == nil {
			_, err = c.KeepAliveOnce(ctx, clientv3.LeaseID(n%renewedLeases+1))
		}
		return err
	},
	"keepalive-stream": renewPipelined,
	"txn": func(ctx context.Context, c *clientv3.Client, key, value string) error {
		res, err := c.Txn(ctx).If(clientv3.Compare(clientv3.Version(key), ">", 0)).Then(clientv3.OpPut(key, value)).Commit()
		if err == nil && !res.Succeeded {
			return fmt.Errorf("key %s does not exist", key)
		}
		return err
	},
}

// oldRevision is the revision that the benchmark "limit-old" reads. The store reaches this revision
// shortly before all 100,000 keys are loaded.
const oldRevision = 99_000

// renewedLeases is the number of leases for the operation keepalive. Their IDs start at 1.
const renewedLeases = 1000

// renewPipelined sends a renewal for each lease on one stream, without waiting for the responses. etcd's Go client
// renews its leases in this way.
func renewPipelined(ctx context.Context, c *clientv3.Client, _, _ string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := pb.NewLeaseClient(c.ActiveConnection()).LeaseKeepAlive(ctx)
	for id := int64(1); id <= renewedLeases && err == nil; id++ {
		err = stream.Send(&pb.LeaseKeepAliveRequest{ID: id})
	}
	for i := 0; i < renewedLeases && err == nil; i++ {
		var res *pb.LeaseKeepAliveResponse
		if res, err = stream.Recv(); err == nil && res.TTL <= 0 {
			err = fmt.Errorf("lease %d does not exist", res.ID)
		}
	}
	return err
}

// grantLeases creates the leases that the benchmark "keepalive" renews, unless they already exist.
func grantLeases(ctx context.Context, c *servers) error {
	client := pb.NewLeaseClient(c.conns[0].ActiveConnection())
	return runAll(renewedLeases, func(i int) error {
		_, err := client.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: int64(i + 1), TTL: 3600})
		if errors.Is(rpctypes.Error(err), rpctypes.ErrLeaseExist) {
			return nil
		}
		return err
	})
}

func opNames() []string {
	return append(slices.Sorted(maps.Keys(operations)), slices.Sorted(maps.Keys(lockOperations))...)
}

func get(ctx context.Context, c *clientv3.Client, key, value string, opts ...clientv3.OpOption) error {
	res, err := c.Get(ctx, key, opts...)
	if err != nil {
		return err
	}
	if len(res.Kvs) != 1 || len(res.Kvs[0].Value) != len(value) {
		return fmt.Errorf("key %s: the response has %d keys, want one key with a value of %d bytes", key, len(res.Kvs), len(value))
	}
	return nil
}

func (s *settings) keyOf(n int) string { return fmt.Sprintf("%s%08d", s.prefix, n) }

// list reads a range and checks the number of keys.
func list(ctx context.Context, c *clientv3.Client, key string, want int, opts ...clientv3.OpOption) error {
	res, err := c.Get(ctx, key, opts...)
	if err == nil && len(res.Kvs) != want {
		err = fmt.Errorf("the response for %q has %d keys, want %d", key, len(res.Kvs), want)
	}
	return err
}

// load specifies the number of concurrent callers, and the number of connections that they share.
type load struct{ callers, conns int }

// measure repeats the operation op under the given load for the given duration.
func (s *settings) measure(ctx context.Context, c *servers, op string, l load, duration time.Duration) (measurement, error) {
	if measure, ok := lockOperations[op]; ok {
		return measure(ctx, c, l, duration)
	}
	if hasSuffix(c.name, withOwnClient) {
		return s.measureOwnClient(ctx, c, op, l, duration)
	}
	do, ok := operations[op]
	if !ok {
		return measurement{}, fmt.Errorf("unknown operation %q; use %s or stream", op, strings.Join(opNames(), ", "))
	}
	if err := s.fill(ctx, c, s.keys); err != nil {
		return measurement{}, fmt.Errorf("write the keys: %w", err)
	}
	if strings.HasPrefix(op, "keepalive") {
		if err := grantLeases(ctx, c); err != nil {
			return measurement{}, fmt.Errorf("grant leases: %w", err)
		}
	}
	value := strings.Repeat("v", s.value)
	conns := c.conns[:l.conns]
	if l.conns == 1 && len(c.conns) >= len(c.endpoints) { // the same role in all stores: a follower needs more messages
		conns = c.conns[max(c.leader(ctx), 0):][:1]
	}
	return c.timed(func() (*bench.Result, error) {
		return bench.Load{Clients: l.callers, Duration: duration}.Run(ctx, func(ctx context.Context, i int, _ int64) error {
			return do(ctx, conns[i%l.conns], s.keyOf(rand.IntN(s.keys)), value)
		})
	})
}

// measureOwnClient measures an operation of 'concord bench' with Concord's Go client. The concurrent callers share one client per
// member. If l.conns is 1, they all use the client that connects to the leader.
func (s *settings) measureOwnClient(ctx context.Context, c *servers, op string, l load, duration time.Duration) (m measurement, err error) {
	i := slices.IndexFunc(bench.Operations(), func(o bench.Operation) bool { return o.Name == op })
	if i < 0 {
		return m, fmt.Errorf("'concord bench' has no operation %q", op)
	}
	if c.own == nil {
		c.own = &bench.Data{Prefix: "own/", Keys: s.keys, Value: bytes.Repeat([]byte("v"), s.value), Watches: 1}
		for _, endpoint := range c.endpoints {
			own, err := client.New(client.Config{Endpoints: []string{endpoint}, TLS: c.tls, Timeout: time.Minute})
			if err != nil {
				return m, err
			}
			c.ownClients = append(c.ownClients, own)
		}
	}
	c.own.Stores = nil
	for member, own := range c.ownClients {
		if l.conns > 1 || member == max(c.leader(ctx), 0) {
			c.own.Stores = append(c.own.Stores, own)
		}
	}
	_, err = c.own.With(ctx, bench.Operations()[i], l.callers, func(call bench.Call) (*bench.Result, error) {
		m, err = c.timed(func() (*bench.Result, error) {
			return bench.Load{Clients: l.callers, Duration: duration}.Run(ctx, call)
		})
		return m.Result, err
	})
	return m, err
}

// fill writes the keys that do not exist yet.
func (s *settings) fill(ctx context.Context, c *servers, keys int) error {
	res, err := c.conns[0].Get(ctx, s.keyOf(keys-1), clientv3.WithCountOnly())
	if err != nil || res.Count == 1 {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	value := strings.Repeat("v", s.value)
	err = forEach(keys-1, func(n int) error {
		_, err := c.conns[n%len(c.conns)].Put(ctx, s.keyOf(n), value)
		return err
	})
	if err != nil {
		return err
	}
	_, err = c.conns[0].Put(ctx, s.keyOf(keys-1), value) // written last: its existence shows that all keys exist
	return err
}

// runAll calls do in n goroutines.
func runAll(n int, do func(i int) error) error { return bench.ForEach(context.Background(), n, n, do) }

// forEach calls do for the numbers from 0 to n-1, in 200 goroutines.
func forEach(n int, do func(i int) error) error {
	return bench.ForEach(context.Background(), n, 200, do)
}

// measureRangeStream reads all keys with one RangeStream request. It prints the duration, and the
// maximum increase of the servers' resident memory. It restarts the servers after it has written
// the keys. Otherwise, the request could reuse memory that the writes had allocated, and the
// measured increase would be too small.
func (s *settings) measureRangeStream(ctx context.Context, clusters []*servers) error {
	for _, c := range clusters {
		if err := s.fill(ctx, c, s.keys); err != nil {
			return fmt.Errorf("%s: write the keys: %w", c.name, err)
		}
		if err := c.restart(ctx); err != nil {
			return fmt.Errorf("%s: restart: %w", c.name, err)
		}
		for range s.rounds {
			before, err := c.memory("VmRSS")
			if err == nil {
				err = c.resetPeakMemory()
			}
			if err != nil {
				return err
			}
			start := time.Now()
			n, err := readStream(ctx, c.conns[0])
			if err != nil {
				return fmt.Errorf("%s: stream: %w", c.name, err)
			}
			peak, err := c.memory("VmHWM")
			if err != nil {
				return err
			}
			fmt.Printf("stream     %-8s %d keys in %v, resident memory %.0f MiB before, at most %.0f MiB more during the read\n", c.name, n, time.Since(start).Round(time.Millisecond), before, peak-before)
		}
	}
	return nil
}

func readStream(ctx context.Context, c *clientv3.Client) (int, error) {
	stream, err := c.GetStream(ctx, "0", clientv3.WithFromKey())
	if err != nil {
		return 0, err
	}
	n := 0
	for res := range stream {
		if err := res.Err(); err != nil {
			return n, err
		}
		n += len(res.RangeResponse.Kvs)
	}
	return n, nil
}
