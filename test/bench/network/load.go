package main

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/bench"
)

// The Go clients read and write this number of keys, with values of this size.
const (
	keys       = 10_000
	valueBytes = 256
)

// result is the result of one round.
type result struct {
	rate     float64 // operations per second
	cpu      float64 // CPU time of all servers per operation, in microseconds
	switches float64 // context switches of all servers per operation
	p50, p99 time.Duration
}

// timed calls run, and adds the CPU time and the context switches of the servers to its result.
func (c *servers) timed(run func() (*bench.Result, error)) (result, error) {
	before, err := c.usage()
	if err != nil {
		return result{}, err
	}
	measured, err := run()
	if err != nil {
		return result{}, err
	}
	after, err := c.usage()
	r := after.since(before).per(float64(measured.Latency.Count()))
	r.rate = measured.Rate()
	r.p50 = measured.Latency.Quantile(0.5)
	r.p99 = measured.Latency.Quantile(0.99)
	return r, err
}

// call makes one request and checks the response.
type call func(ctx context.Context, c *clientv3.Client, key, value string) error

func put(ctx context.Context, c *clientv3.Client, key, value string) error {
	_, err := c.Put(ctx, key, value)
	return err
}

func get(ctx context.Context, c *clientv3.Client, key, value string) error {
	res, err := c.Get(ctx, key)
	if err != nil {
		return err
	}
	if len(res.Kvs) != 1 || len(res.Kvs[0].Value) != len(value) {
		return fmt.Errorf("key %s: the response has %d keys, want one key with a value of %d bytes", key, len(res.Kvs), len(value))
	}
	return nil
}

func keyOf(n int) string { return fmt.Sprintf("%08d", n) }

// etcdClient returns a benchmark in which the given number of goroutines repeat a call with etcd's
// Go client.
func (s *settings) etcdClient(do call, callers int) measureRound {
	return func(ctx context.Context, c *servers) (result, error) {
		if err := fill(ctx, c); err != nil {
			return result{}, fmt.Errorf("write the keys: %w", err)
		}
		value := strings.Repeat("v", valueBytes)
		conns := c.conns[:len(c.endpoints)]
		if callers == 1 { // the same role in all stores: a follower needs more messages
			conns = c.conns[max(c.leader(ctx), 0):][:1]
		}
		return c.timed(func() (*bench.Result, error) {
			return bench.Load{Clients: callers, Duration: s.duration}.Run(ctx, func(ctx context.Context, i int, _ int64) error {
				return do(ctx, conns[i%len(conns)], keyOf(rand.IntN(keys)), value)
			})
		})
	}
}

// ownClient returns a benchmark that calls each store through that store's own Go client. The
// argument op names the operation for Concord, and onEtcd is the equivalent call for etcd.
func (s *settings) ownClient(op string, onEtcd call) measureRound {
	const callers = 1000
	return func(ctx context.Context, c *servers) (result, error) {
		if c.name == "etcd" {
			return s.etcdClient(onEtcd, callers)(ctx, c)
		}
		return s.measureConcordClient(ctx, c, op, callers)
	}
}

// measureConcordClient measures an operation of 'concord bench' with Concord's Go client. The
// callers share one client per member.
func (s *settings) measureConcordClient(ctx context.Context, c *servers, op string, callers int) (r result, err error) {
	i := slices.IndexFunc(bench.Operations(), func(o bench.Operation) bool { return o.Name == op })
	if i < 0 {
		return r, fmt.Errorf("'concord bench' has no operation %q", op)
	}
	if c.own == nil {
		c.own = &bench.Data{Prefix: "own/", Keys: keys, Value: bytes.Repeat([]byte("v"), valueBytes), Watches: 1}
		for _, endpoint := range c.endpoints {
			own, err := client.New(client.Config{Endpoints: []string{endpoint}, Timeout: time.Minute})
			if err != nil {
				return r, err
			}
			c.ownClients = append(c.ownClients, own)
			c.own.Stores = append(c.own.Stores, own)
		}
	}
	_, err = c.own.With(ctx, bench.Operations()[i], callers, func(call bench.Call) (*bench.Result, error) {
		r, err = c.timed(func() (*bench.Result, error) {
			return bench.Load{Clients: callers, Duration: s.duration}.Run(ctx, call)
		})
		return nil, err
	})
	return r, err
}

// fill writes the keys that do not exist yet.
func fill(ctx context.Context, c *servers) error {
	res, err := c.conns[0].Get(ctx, keyOf(keys-1), clientv3.WithCountOnly())
	if err != nil || res.Count == 1 {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	value := strings.Repeat("v", valueBytes)
	err = bench.ForEach(ctx, keys-1, 200, func(n int) error {
		_, err := c.conns[n%len(c.conns)].Put(ctx, keyOf(n), value)
		return err
	})
	if err != nil {
		return err
	}
	_, err = c.conns[0].Put(ctx, keyOf(keys-1), value) // written last: its existence shows that all keys exist
	return err
}
