package main

import (
	"context"
	"fmt"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/concord-kv/concord/internal/cli/bench"
)

// secureRows returns the benchmarks with TLS and authentication.
func (s *settings) secureRows(stores []string) []releaseRow {
	const smallPut = "put --val-size 256 --key-space-size 500"
	secure := []layout{{members: 3, secure: true}}
	return []releaseRow{
		{"TLS: put, 3 clients", secure, stores, s.secureTool(3, 3000, smallPut)},
		{"TLS: put, 99 clients", secure, stores, s.secureTool(99, 10_000, smallPut)},
		{"TLS: get, 99 clients", secure, stores, s.secureTool(99, 15_000, "range missing")},
		{"TLS: transaction of 16 puts", secure, stores, s.secureTool(30, 4000, "txn-put --txn-ops 16 --key-space-size 500")},
		{"TLS: contended lock", secure, stores, s.secureTool(30, 500, "stm --stm-locker lock-client")},
		{"TLS: list of 2 MiB", secure, stores, s.largeList},
		{"TLS: put of 256 KiB", secure, stores, s.largePut},
	}
}

// secureTool returns a measurement in which etcd's tool "benchmark" makes a total number of calls
// on three connections. Each connection logs in, which counts for the CPU time but not for the
// rate.
func (s *settings) secureTool(clients, total int, args string) measureRound {
	return s.etcdTool(float64(total), fmt.Sprintf("--clients %d --conns 3 %s --total %d", clients, args, total))
}

// largeList measures lists of 500 keys with values of 4 KiB. The first round writes these keys.
func (s *settings) largeList(ctx context.Context, c *servers) (result, error) {
	const listed = 500
	first, end := keyOf(0), keyOf(listed)
	existing, err := c.conns[0].Get(ctx, first, clientv3.WithRange(end), clientv3.WithCountOnly())
	if err != nil {
		return result{}, err
	}
	if existing.Count < listed {
		value := strings.Repeat("v", 4<<10)
		if err := bench.ForEach(ctx, listed, 50, func(n int) error { return put(ctx, c.conns[0], keyOf(n), value) }); err != nil {
			return result{}, fmt.Errorf("write the keys: %w", err)
		}
	}
	return s.secureTool(6, 300, "range "+first+" "+end)(ctx, c)
}

// largePut measures puts of 256 KiB. It then compacts the store, because each member would
// otherwise grow by 75 MiB per round.
func (s *settings) largePut(ctx context.Context, c *servers) (result, error) {
	r, err := s.secureTool(6, 300, "put --val-size 262144")(ctx, c)
	if err != nil {
		return result{}, err
	}
	latest, err := c.conns[0].Get(ctx, "ready")
	if err != nil {
		return result{}, err
	}
	_, err = c.conns[0].Compact(ctx, latest.Header.Revision, clientv3.WithCompactPhysical())
	return r, err
}
