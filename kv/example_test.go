package kv_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
)

// A transaction changes a key only if no other client has changed it since it was read.
func ExampleTxn() {
	ctx := context.Background()
	var store kv.Store = kvtest.NewModel(kv.Limits{}) // or the result of concord.Open or client.New

	if _, err := kv.Put(ctx, store, "seat", "free"); err != nil {
		log.Fatal(err)
	}
	seat, err := kv.Get(ctx, store, "seat", kv.Strong)
	if err != nil {
		log.Fatal(err)
	}
	unchanged := kv.Compare{Key: seat.Key, Target: kv.CompareMod, Relation: kv.Equal, Number: int64(seat.ModRevision)}
	for _, name := range []string{"ann", "bob"} {
		res, err := store.Txn(ctx, kv.Txn{
			Compare: []kv.Compare{unchanged},
			Success: []kv.Op{{Kind: kv.OpPut, Key: seat.Key, Value: []byte(name)}},
		})
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(name, res.Succeeded)
	}
	// Output:
	// ann true
	// bob false
}

// A range reads all keys with a prefix, in ascending order.
func ExampleRange() {
	ctx := context.Background()
	var store kv.Store = kvtest.NewModel(kv.Limits{}) // or the result of concord.Open or client.New

	for key, value := range map[string]string{"app/port": "80", "app/host": "web", "db/port": "5432"} {
		if _, err := kv.Put(ctx, store, key, value); err != nil {
			log.Fatal(err)
		}
	}
	prefix := []byte("app/")
	res, err := store.Range(ctx, kv.Range{Key: prefix, End: kv.Prefix(prefix)})
	if err != nil {
		log.Fatal(err)
	}
	for _, k := range res.KVs {
		fmt.Printf("%s=%s\n", k.Key, k.Value)
	}
	// Output:
	// app/host=web
	// app/port=80
}

// A watch that starts after the revision of a read misses no change.
func ExampleWatcher() {
	ctx := context.Background()
	var store kv.Store = kvtest.NewModel(kv.Limits{}) // or the result of concord.Open or client.New

	key := []byte("mode")
	read, err := store.Range(ctx, kv.Range{Key: key})
	if err != nil {
		log.Fatal(err)
	}
	if _, err := kv.Put(ctx, store, key, "maintenance"); err != nil {
		log.Fatal(err)
	}
	for batch, err := range store.Watch(ctx, kv.WatchRequest{Key: key, Start: read.Revision + 1}) {
		if err != nil {
			log.Fatal(err)
		}
		if len(batch.Events) > 0 { // an empty batch only reports progress
			fmt.Printf("%s\n", batch.Events[0].KV.Value)
			break
		}
	}
	// Output: maintenance
}

// The keys of a lease exist until the lease is revoked, or is not renewed within its TTL.
func ExampleLeaser() {
	ctx := context.Background()
	var store kv.Store = kvtest.NewModel(kv.Limits{}) // or the result of concord.Open or client.New

	lease, err := store.Grant(ctx, kv.Grant{TTL: time.Minute})
	if err != nil {
		log.Fatal(err)
	}
	if _, err := kv.Put(ctx, store, "workers/1", "busy", kv.WithLease(lease.ID)); err != nil {
		log.Fatal(err)
	}
	if _, err := store.KeepAlive(ctx, lease.ID); err != nil { // repeat this after a third of the TTL
		log.Fatal(err)
	}
	if _, err := store.Revoke(ctx, lease.ID); err != nil {
		log.Fatal(err)
	}
	_, err = kv.Get(ctx, store, "workers/1", kv.Strong)
	fmt.Println(errors.Is(err, kv.ErrKeyNotFound))
	// Output: true
}
