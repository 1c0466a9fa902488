package workloads

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
)

// checkSharedIDs finds instances whose process keeps renewing its lease after another has
// overwritten its key.
func (e *examination) checkSharedIDs(ctx context.Context, rewritten []kv.KeyValue) {
	slices.SortStableFunc(rewritten, func(a, b kv.KeyValue) int { return cmp.Compare(b.ModRevision, a.ModRevision) })
	remembered := e.displaced
	e.displaced = map[string]kv.KeyValue{}
	for _, k := range rewritten[:min(len(rewritten), maxLookups)] {
		write := fmt.Sprint(k.ModRevision, " ", string(k.Key))
		old, isKnown := remembered[write]
		if isKnown && old.Lease == 0 {
			e.displaced[write] = old
			continue
		}
		if res, err := e.store.Range(ctx, kv.Range{Key: k.Key, Revision: k.ModRevision - 1}); err == nil && len(res.KVs) > 0 {
			old = res.KVs[0].Clone()
		}
		current, err := kv.Get(ctx, e.store, k.Key, kv.Strong)
		if err != nil || old.Lease == 0 || old.Lease == current.Lease || bytes.Equal(old.Value, current.Value) {
			continue
		}
		e.displaced[write] = old
		age := e.age("displaced", write)
		lease, err := e.Leases.TimeToLive(ctx, old.Lease, false)
		if errors.Is(err, kv.ErrLeaseNotFound) {
			e.displaced[write] = kv.KeyValue{} // each further lookup would need a quorum
		}
		if sinceRenewal := lease.TTL - lease.Left; err == nil && age-sinceRenewal >= shortWait {
			_, ref := servicekey.Parse(string(k.Key))
			e.add(kinds.ServiceGone, ref.String(), servicekey.ServicePrefix(ref.Service), "register each instance with an ID of its own",
				"two running instances of the service %s have the same ID %s, so clients receive only the later one", ref.Service, ref.ID)
			e.setDetail("%.180s has replaced %.180s", current.Value, old.Value)
		}
	}
}
