package service

import (
	"context"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
)

// ReportCrash lists an instance in [Service.Crashed]. It is for a supervisor whose program has
// exited without being asked to. Deregister the instance first: ReportCrash does nothing while the
// ID is registered or disabled. An instance whose lease expires needs no call.
//
// reason is one line such as "exit code 3", of which 200 bytes are stored. output is what the
// program has printed last, of which the last 1,000 bytes are stored. Every reader of the service
// can read both.
func ReportCrash(ctx context.Context, s kv.KV, in Instance, reason, output string) error {
	in, err := in.Validate()
	if err != nil {
		return err
	}
	crash := servicekey.CrashValue{Instance: in.Value(), Since: time.Now().UnixMilli(), Reason: reason, Output: output}
	_, err = s.Txn(ctx, crash.Record(in.ref()))
	return err
}

// parseCrash decodes the stored record of a crashed service instance, and returns the instance in
// the state Down. It returns nil if the record is invalid.
func parseCrash(r servicekey.Ref, value []byte) *Instance {
	crash := servicekey.ParseCrash(value)
	in, err := parseInstance(r, crash.Instance)
	if err != nil {
		return nil
	}
	in.State, in.Reason, in.Since, in.Output = Down, crash.Reason, timeOf(crash.Since), crash.Output
	return &in
}

// timeOf converts Unix milliseconds to a time in UTC. The input 0 means unknown, and gives the zero
// Time.
func timeOf(millis int64) time.Time {
	if millis == 0 {
		return time.Time{}
	}
	return time.UnixMilli(millis).UTC()
}

// Forget discards the failed instances of a service, and returns their sorted IDs. Registered
// instances remain.
//
// It clears [Service.Crashed]. It also ends a [Service.MassFailure], so that clients no longer
// receive the failed instances.
func Forget(ctx context.Context, s kv.KV, name string) (ids []string, err error) {
	name, err = ParseName(name)
	if err != nil {
		return nil, err
	}
	var deletions []kv.Op
	var before Catalog
	for page, err := range pager.Pages(ctx, s, pager.Prefix(servicekey.ServicePrefix(name))) {
		if err != nil {
			return nil, err
		}
		for _, k := range page.KVs {
			before.Put(k)
			kind, _ := servicekey.Parse(string(k.Key))
			if kind != servicekey.Retained && kind != servicekey.Crash {
				continue
			}
			// The key records a failure of a service instance. Delete it only if it is unchanged,
			// so that a delayed duplicate of this request cannot erase the record of a newer
			// failure.
			deletion := kv.Txn{Compare: []kv.Compare{unchangedSince(k.Key, k.ModRevision)}, Success: []kv.Op{{Kind: kv.OpDelete, Key: k.Key}}}
			deletions = append(deletions, kv.Op{Kind: kv.OpTxn, Txn: &deletion})
		}
	}
	for batch := range slices.Chunk(deletions, repairBatch) {
		if _, err := s.Txn(keyclass.Intervention(ctx, "service forget"), kv.Txn{Success: batch}); err != nil {
			return nil, err
		}
	}
	found := before.Service(name)
	// Collect the IDs of the failed instances from the service's earlier state. Do not derive them
	// from the keys deleted above, because some of those keys can belong to healthy instances.
	retained := found.filter(func(in *Instance) bool { return in.Retained })
	for _, in := range slices.Concat(retained, found.Crashed) {
		ids = append(ids, in.ID)
	}
	slices.Sort(ids)
	return ids, nil
}
