package workloads

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/kv"
)

func (e *examination) checkLocks(ctx context.Context, locks map[string][]kv.KeyValue) {
	var contended []coord.LockInfo
	for name, all := range locks { // sorted below
		if len(all) > 1 && !strings.HasSuffix(name, queuekey.Waiting) {
			oldest := slices.MinFunc(all, func(a, b kv.KeyValue) int { return cmp.Compare(a.CreateRevision, b.CreateRevision) })
			contended = append(contended, coord.LockInfo{Name: name, Token: oldest.CreateRevision})
		}
	}
	// The newest holders go first, because the oldest are usually the leaders of elections.
	slices.SortFunc(contended, func(a, b coord.LockInfo) int { return cmp.Compare(b.Token, a.Token) })
	for _, lock := range contended[:min(len(contended), maxLookups)] {
		clients, _ := coord.List(ctx, &lockReader{KV: e.store, keys: locks[lock.Name]}, lock.Name) // empty after an error
		if holders := slices.IndexFunc(clients, func(c coord.LockInfo) bool { return !c.Held }); holders > 0 {
			e.checkHolder(ctx, clients[holders-1], len(clients)-holders)
		}
	}
}

// checkHolder takes the newest holder of a lock, which changes whenever a waiter gets its turn.
func (e *examination) checkHolder(ctx context.Context, holder coord.LockInfo, waiters int) {
	isElection := holder.Value != ""
	held := e.age("lock", fmt.Sprint(holder.Token))
	if isElection || held < longWait {
		return
	}
	problem := fmt.Sprintf("the lock %q has had the same holder for at least %v, with %d waiting", holder.Name, held, waiters)
	lease, err := e.Leases.TimeToLive(ctx, holder.Lease, false)
	if err == nil && lease.Left < lease.TTL/2 { // clients renew after a third
		problem += fmt.Sprintf("; the holder has not renewed its lease, which expires in %v", lease.Left.Round(time.Second))
	}
	e.add("waiting", "lock "+holder.Name, holder.Name+"/", "with its name, 'concord lock ls' shows the holder; "+
		"if that hangs, stop it; only if it has ended and the lock remains, run 'concord lock break'", "%s", problem)
	if holder.PID != 0 {
		e.setDetail("the holder is process %d on %s (%s)", holder.PID, holder.Host, holder.Process)
	} else if lease.Creator != "" {
		e.setDetail("the holder has a lease of %s", lease.Creator)
	}
}

// lockReader gives [coord.List] only the keys of a lock, because other data can have their prefix.
type lockReader struct {
	kv.KV
	keys []kv.KeyValue
}

func (l *lockReader) Range(ctx context.Context, _ kv.Range) (all kv.RangeResult, _ error) {
	size := 0
	for _, listed := range l.keys {
		one, err := l.KV.Range(ctx, kv.Range{Key: listed.Key, Level: kv.Eventual}) // not older than the survey
		if err != nil {
			return kv.RangeResult{}, err
		}
		for _, k := range one.KVs {
			size += len(k.Key) + len(k.Value)
		}
		if size > pager.MaxBytes {
			return kv.RangeResult{}, errors.New("the keys of the lock are too large")
		}
		all.KVs = append(all.KVs, one.KVs...)
	}
	return all, nil
}
