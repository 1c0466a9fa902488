package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/bench"
	"github.com/concord-kv/concord/kv"
)

const (
	valueBytes = 256
	keysPerTxn = 100
)

func keyOf(n int) []byte { return fmt.Appendf(nil, "key/%09d", n) }

// valueOf returns the value of key number n. Values differ from each other, and cannot be
// compressed.
func valueOf(n int) []byte {
	random := rand.NewPCG(uint64(n), 0)
	value := make([]byte, 0, valueBytes)
	for len(value) < valueBytes {
		value = binary.LittleEndian.AppendUint64(value, random.Uint64())
	}
	return value
}

func (b *benchmark) fill(ctx context.Context) error {
	transactions := (b.keys + keysPerTxn - 1) / keysPerTxn
	return bench.ForEach(ctx, transactions, 16, func(i int) error {
		var txn kv.Txn
		for n := i * keysPerTxn; n < min((i+1)*keysPerTxn, b.keys); n++ {
			txn.Success = append(txn.Success, kv.Op{Kind: kv.OpPut, Key: keyOf(n), Value: valueOf(n)})
		}
		_, err := b.Client.Txn(ctx, txn)
		return err
	})
}

// check verifies the data of each member by reading all keys. This includes the keys that were
// written while the benchmark ran.
func (b *benchmark) check(ctx context.Context) error {
	return bench.ForEach(ctx, len(b.Members), len(b.Members), func(i int) error {
		m := b.Members[i]
		err := b.writes.Check(ctx, b.direct[m])
		if err == nil {
			err = checkKeys(ctx, b.direct[m], b.keys)
		}
		if err != nil {
			return fmt.Errorf("check %s: %w", m.Name, err)
		}
		return nil
	})
}

func checkKeys(ctx context.Context, c *client.Client, keys int) error {
	const page = 5000
	for first := 0; first < keys; first += page {
		end := min(first+page, keys)
		got, err := c.Range(ctx, kv.Range{Key: keyOf(first), End: keyOf(end)})
		if err != nil {
			return err
		}
		if len(got.KVs) != end-first {
			return fmt.Errorf("%d keys from %s, want %d", len(got.KVs), keyOf(first), end-first)
		}
		for i, k := range got.KVs {
			if !bytes.Equal(k.Value, valueOf(first+i)) {
				return fmt.Errorf("key %s has a wrong value", k.Key)
			}
		}
	}
	return nil
}
