package wiring

import (
	"context"
	"crypto/rand"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/kv"
)

// Probe lets [Find] reach a member that is hidden behind a wrapper of its store. Find reads a
// random key through the wrapper, with a Probe in the context. The member that receives this read
// registers itself in the Probe.
//
// The member also returns a known response. Find uses it to detect wrappers that change keys or
// values.
type Probe struct {
	key    string
	member atomic.Pointer[Member]
}

type probeKey struct{}

// probeTimeout limits the read request that sendProbe makes. The member may treat it as a normal
// read, which blocks while there is no leader.
const probeTimeout = time.Second

// sendProbe uses a [Probe] to find the member behind a wrapped store, or returns nil. The second
// result is true if the wrappers pass keys and values through unchanged.
func sendProbe(store kv.Store) (_ *Member, unchanged bool) {
	p := &Probe{key: "concord-probe-" + rand.Text()}
	ctx, cancel := context.WithTimeout(context.WithValue(context.Background(), probeKey{}, p), probeTimeout)
	defer cancel()
	res, err := store.Range(ctx, kv.Range{Key: []byte(p.key)})
	if err == nil && len(res.KVs) == 1 {
		unchanged = string(res.KVs[0].Key) == p.key && string(res.KVs[0].Value) == p.key
	}
	return p.member.Load(), unchanged
}

// ProbeOf returns the Probe in the context of a read. It returns nil for an ordinary read.
func ProbeOf(ctx context.Context) *Probe {
	p, _ := ctx.Value(probeKey{}).(*Probe)
	return p
}

// Respond records that the probe has reached the member m, and returns the result with which m must
// answer the read. If key differs from p.key, ok is false and m must do a normal read instead.
func (p *Probe) Respond(m Member, key []byte) (_ kv.RangeResult, ok bool) {
	p.member.Store(&m)
	echo := kv.KeyValue{Key: []byte(p.key), Value: []byte(p.key), Version: 1}
	return kv.RangeResult{Count: 1, KVs: []kv.KeyValue{echo}}, string(key) == p.key
}
