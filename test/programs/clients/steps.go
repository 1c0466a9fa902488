//go:build unix

package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// cut starts an outage, which also ends the watches and loses the pending responses.
func cut(_ context.Context, t *trial) error {
	t.proxy.down.Store(true)
	t.proxy.server.CloseClientConnections()
	return nil
}

// block starts an outage for new calls.
func block(_ context.Context, t *trial) error {
	t.proxy.down.Store(true)
	return nil
}

func heal(_ context.Context, t *trial) error {
	t.proxy.down.Store(false)
	return nil
}

// refuse loses the pending responses, and rejects all further calls.
func refuse(_ context.Context, t *trial) error {
	t.proxy.refusing.Store(true)
	t.proxy.server.CloseClientConnections()
	return nil
}

// denyReads must precede start.
func denyReads(_ context.Context, t *trial) error {
	t.proxy.writeOnly = true
	return nil
}

func deliverLate(ctx context.Context, t *trial) error { return t.proxy.deliverLate(ctx) }

func outlastLease(ctx context.Context, t *trial) error { return cluster.Pause(ctx, t.ttl+t.ttl/2) }

// afterWrite runs steps when the actor has created its key, but has not received the response yet.
// It must precede start.
func afterWrite(steps ...step) step {
	return func(ctx context.Context, t *trial) error {
		var started atomic.Bool
		t.proxy.beforeResponse = func() {
			if hasKeys(1)(ctx, t) != nil || started.Swap(true) {
				return
			}
			if err := inOrder(steps...)(ctx, t); err != nil {
				t.abort(err)
			}
		}
		return nil
	}
}

// finishIfUnknown accepts an unknown outcome of a call that a client need not repeat.
func finishIfUnknown(_ context.Context, t *trial) error {
	hadFault := len(t.proxy.recorded()) >= t.proxy.target
	if hadFault && t.count("unknown") > 0 {
		return errFinished
	}
	return nil
}

// withKey calls use with the only key of the action.
func (t *trial) withKey(ctx context.Context, use func(kv.KeyValue) error) error {
	keys, err := t.keys(ctx)
	if err := cmp.Or(err, expect("keys", len(keys), 1)); err != nil {
		return err
	}
	return use(keys[0])
}

func errorOf[T any](_ T, err error) error { return err }

func writtenOnce(ctx context.Context, t *trial) error {
	return t.withKey(ctx, func(k kv.KeyValue) error {
		return errors.Join(expect("version", k.Version, 1), expect("complete value", bytes.Equal(k.Value, t.data()), true))
	})
}

func revokeLease(ctx context.Context, t *trial) error {
	return t.withKey(ctx, func(k kv.KeyValue) error { return errorOf(t.Client.Revoke(ctx, k.Lease)) })
}

// deleteKey does what 'lock break' does to a lock, and what the leader does to a failed instance.
func deleteKey(ctx context.Context, t *trial) error {
	return t.withKey(ctx, func(k kv.KeyValue) error {
		return errorOf(t.Client.Txn(ctx, kv.Txn{Success: []kv.Op{{Kind: kv.OpDelete, Key: k.Key}}}))
	})
}

func putCounter(ctx context.Context, t *trial) error {
	return errorOf(t.Client.Put(ctx, t.name, "0", kv.WithTTL(time.Hour)))
}

func countedOnce(ctx context.Context, t *trial) error {
	return t.withKey(ctx, func(k kv.KeyValue) error {
		return errors.Join(expect("value", string(k.Value), "1"), expect("has a TTL", k.Expires != 0, true))
	})
}

func addUser(ctx context.Context, t *trial) error {
	c := t.Client
	return errors.Join(errorOf(c.AddUser(ctx, kv.NewUser{Name: t.name, NoPassword: true})), errorOf(c.AddRole(ctx, t.name)))
}

func revokeRole(ctx context.Context, t *trial) error {
	return errorOf(t.Client.RevokeRole(ctx, t.name, t.name))
}

func hasNoRole(ctx context.Context, t *trial) error {
	user, _, err := t.Client.User(ctx, t.name)
	return errors.Join(err, expect("roles", len(user.Roles), 0))
}

// takeLock holds the lock until the end of the table.
func takeLock(ctx context.Context, t *trial) error {
	return errorOf(coord.Acquire(ctx, t.Client, t.name, coord.TTL(time.Hour), coord.Try()))
}

func (t *trial) queue() *coord.Queue { return coord.NewQueue(t.Client, t.name) }

func addJob(size int) step {
	return func(ctx context.Context, t *trial) error { return errorOf(t.queue().Add(ctx, make([]byte, size))) }
}

func finishJob(ctx context.Context, t *trial) error {
	j, err := t.queue().Next(ctx)
	if err != nil {
		return err
	}
	return j.Done(ctx)
}

func hasJobs(want int64) step {
	return func(ctx context.Context, t *trial) error {
		n, err := t.queue().Len(ctx)
		return errors.Join(err, expect("jobs", n, want))
	}
}

func deregister(ctx context.Context, t *trial) error {
	return service.Deregister(ctx, t.Client, t.name, t.instance().ID)
}

func registerBriefly(ctx context.Context, t *trial) error {
	r, err := service.Register(ctx, t.Client, service.Instance{Service: t.name, ID: t.instance().ID, Address: "127.0.0.1", Port: 1})
	if err != nil {
		return err
	}
	return r.Close(ctx)
}

// publish sets the number that the actor follows. It tries again, because members need a moment to
// notice a repair.
func publish(n int) step {
	return eventually(func(ctx context.Context, t *trial) error {
		switch t.action {
		case "instances":
			in := service.Instance{Service: t.name, ID: t.instance().ID, Address: "127.0.0.1", Port: n}
			return errorOf(service.Put(ctx, t.Client, in, time.Hour))
		case "leader":
			if t.election == nil {
				t.election = coord.NewElection(t.Client, t.name, coord.TTL(time.Hour))
			}
			return errorOf(t.election.Campaign(ctx, fmt.Sprint(n)))
		}
		// The second key keeps the prefix from becoming empty.
		return cmp.Or(errorOf(t.Client.Put(ctx, t.name+"/other", "0")), errorOf(t.Client.Put(ctx, t.name+"/value", fmt.Sprint(n))))
	})
}

// isReported checks that the cluster has a report with the newest value. The report of a killed
// actor expires first.
func isReported(ctx context.Context, t *trial) error {
	readers, err := t.Client.Readers(ctx, t.name+"/")
	if err := cmp.Or(err, expect("reports", len(readers), 1)); err != nil {
		return err
	}
	return t.withKey(ctx, func(k kv.KeyValue) error {
		return expect("the report has the newest value", readers[0].Revision >= int64(k.ModRevision), true)
	})
}
