package bench

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// Operation is a kind of request that can be measured.
type Operation struct {
	Name, Help string
	// prepare returns the call to measure, and an optional cleanup function. The caller must run
	// the cleanup even after an error.
	prepare func(ctx context.Context, d *Data, clients int) (call Call, end func() error, err error)
}

// Operations returns all operations.
func Operations() []Operation {
	return []Operation{
		{"put", "overwrite a key", onKeys((*Data).put)},
		{"get", "read a key at the level strong (linearizable)", onKeys(getAt(kv.Strong))},
		{"get-leader", "read a key at the level leader", onKeys(getAt(kv.Leader))},
		{"get-eventual", "read a key at the level eventual", onKeys(getAt(kv.Eventual))},
		{"txn", "compare the version of a key, and overwrite the key", onKeys((*Data).txn)},
		{"range", fmt.Sprintf("read %d consecutive keys", RangeKeys), onKeys((*Data).list)},
		{"watch", "overwrite a key, and wait until all watches have the event", prepareWatches},
		{"renew", "renew a lease", prepareLeases},
	}
}

// RangeKeys is the maximum number of keys that one request of the "range" benchmark reads.
const RangeKeys = 100

// setupWorkers is the number of concurrent calls that create or remove data.
const setupWorkers = 64

// Data describes what a benchmark works on: the connections to one cluster, the keys and their
// value.
type Data struct {
	// Stores contains connections to the same cluster. The clients are distributed over them.
	Stores []kv.Store
	// Prefix is the common prefix of all keys of the benchmark. No other client may use keys with
	// this prefix.
	Prefix string
	Keys   int
	Value  []byte
	// Watches is the number of watchers that receive each put in the benchmark "watch".
	Watches int

	filled bool
}

// Key returns the key with the number n.
func (d *Data) Key(n int) []byte { return fmt.Appendf(nil, "%s%08d", d.Prefix, n) }

func (d *Data) store(client int) kv.Store { return d.Stores[client%len(d.Stores)] }

// These errors mean that the setup or the cleanup of a benchmark has failed, not the measurement
// itself. [Data.With] wraps them.
var (
	ErrPreparation  = errors.New("the preparation has failed")
	ErrLeasesRemain = fmt.Errorf("the leases were not revoked, and expire after %.0f hours", leaseTTL.Hours())
)

// JoinErrors is like [errors.Join], but its message is one line.
func JoinErrors(first, second error) error {
	if first == nil || second == nil {
		return cmp.Or(first, second)
	}
	return fmt.Errorf("%w; %w", first, second)
}

// With sets up a benchmark operation, lets the callback measure it, and cleans up afterwards.
func (d *Data) With(ctx context.Context, op Operation, clients int, run func(Call) (*Result, error)) (r *Result, err error) {
	call, end, err := op.prepare(ctx, d, clients)
	if end != nil {
		defer func() { err = JoinErrors(err, end()) }()
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrPreparation, err)
	}
	return run(call)
}

// Delete deletes all keys below the prefix.
func (d *Data) Delete(ctx context.Context) error {
	return awaitRateLimit(ctx, func() error {
		_, err := kv.DeleteRange(ctx, d.Stores[0], kv.Op{Kind: kv.OpDelete, Key: []byte(d.Prefix), End: kv.Prefix([]byte(d.Prefix))})
		return err
	})
}

// awaitRateLimit repeats a call while the cluster's rate limit rejects it. Otherwise the cleanup
// would fail after a benchmark that has exhausted the rate limit.
func awaitRateLimit(ctx context.Context, call func() error) error {
	var pause retry.Backoff
	for {
		if err := call(); !errors.Is(err, kv.ErrRateLimited) || !pause.Wait(ctx) {
			return err
		}
	}
}

// fill writes all keys once, and waits until the keys can be read through every connection in
// d.Stores.
func (d *Data) fill(ctx context.Context) error {
	if d.filled {
		return nil
	}
	err := ForEach(ctx, d.Keys, setupWorkers, func(n int) error { return d.put(context.WithoutCancel(ctx), d.store(n), n) })
	if err != nil {
		return err
	}
	err = ForEach(ctx, len(d.Stores), setupWorkers, func(i int) error { return getAt(kv.Strong)(d, ctx, d.Stores[i], 0) })
	d.filled = err == nil
	return err
}

// keyCall makes a request for the key with the number n.
type keyCall func(d *Data, ctx context.Context, s kv.Store, n int) error

func onKeys(call keyCall) func(context.Context, *Data, int) (Call, func() error, error) {
	return func(ctx context.Context, d *Data, _ int) (Call, func() error, error) {
		return func(ctx context.Context, client int, _ int64) error {
			return call(d, ctx, d.store(client), rand.IntN(d.Keys))
		}, nil, d.fill(ctx)
	}
}

func (d *Data) put(ctx context.Context, s kv.Store, n int) error {
	_, err := kv.Put(ctx, s, d.Key(n), d.Value)
	return err
}

func getAt(level kv.ReadLevel) keyCall {
	return func(d *Data, ctx context.Context, s kv.Store, n int) error {
		return d.read(ctx, s, kv.Range{Key: d.Key(n), Level: level}, 1)
	}
}

func (d *Data) list(ctx context.Context, s kv.Store, n int) error {
	keys := min(RangeKeys, d.Keys)
	first := min(n, d.Keys-keys)
	return d.read(ctx, s, kv.Range{Key: d.Key(first), End: d.Key(first + keys)}, keys)
}

// errChanged means that a response does not have the data that the benchmark has written.
var errChanged = errors.New("another client has changed or deleted the keys of the benchmark")

func (d *Data) read(ctx context.Context, s kv.Store, r kv.Range, keys int) error {
	res, err := s.Range(ctx, r)
	if err == nil && (len(res.KVs) != keys || !bytes.Equal(res.KVs[0].Value, d.Value)) {
		return errChanged
	}
	return err
}

func (d *Data) txn(ctx context.Context, s kv.Store, n int) error {
	key := d.Key(n)
	res, err := s.Txn(ctx, kv.Txn{
		Compare: []kv.Compare{{Key: key, Target: kv.CompareVersion, Relation: kv.Greater}},
		Success: []kv.Op{{Kind: kv.OpPut, Key: key, Value: d.Value}},
	})
	if err == nil && !res.Succeeded {
		return errChanged
	}
	return err
}

// leaseTTL is the TTL of the benchmark's leases. It is long, so that no lease expires between two
// requests, even at a low request rate.
const leaseTTL = 24 * time.Hour

func prepareLeases(ctx context.Context, d *Data, clients int) (Call, func() error, error) {
	leases, uncanceled := make([]kv.LeaseID, clients), context.WithoutCancel(ctx)
	err := ForEach(ctx, clients, setupWorkers, func(i int) error {
		lease, err := d.store(i).Grant(uncanceled, kv.Grant{TTL: leaseTTL})
		leases[i] = lease.ID
		return err
	})
	renew := func(ctx context.Context, client int, _ int64) error {
		_, err := d.store(client).KeepAlive(ctx, leases[client])
		return err
	}
	return renew, func() error { return d.revoke(uncanceled, leases) }, err
}

// revoke revokes the lease of each client that has one.
func (d *Data) revoke(ctx context.Context, leases []kv.LeaseID) error {
	err := ForEach(ctx, len(leases), setupWorkers, func(i int) error {
		if leases[i] == 0 {
			return nil
		}
		return awaitRateLimit(ctx, func() error {
			if _, err := d.store(i).Revoke(ctx, leases[i]); !errors.Is(err, kv.ErrLeaseNotFound) {
				return err
			}
			return nil
		})
	})
	if err != nil {
		return fmt.Errorf("%w: %w", ErrLeasesRemain, err)
	}
	return nil
}
