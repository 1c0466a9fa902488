package wiring

import (
	"context"
	"crypto/rand"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/kv"
)

// Probe lets [Find] reach a member that is hidden behind a wrapper of its store. Find reads a random key through the wrapper, with a
// Probe in the context. The member that receives this read registers itself in the Probe.
//
// The member also returns a known response. Find uses it to detect wrappers that change keys or values.
type Probe struct {
	key    string
	member atomic.Pointer[Member]
}

type probeKey struct{}

// probeTimeout is the timeout of the read in sendProbe; see [Probe]. The member normally recognizes the probe's key and answers at
// once. But if a wrapper around the store rewrites the key, the member executes a normal read, which blocks while there is no leader.
const probeTimeout = time.Second

// sendProbe finds the member behind a wrapped store, by sending a special read through the wrappers; see [Probe]. It returns nil if no
// member recognizes the read. The second result is true if the key and value in the response were not modified by a wrapper.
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

// Respond lets the member m answer a probe. A probe is a read of the special key p.key, with which [Find] discovers the member behind a
// wrapped store. Respond records m, and returns p.key as both key and value.
//
// It returns false for any other key, for example one that a wrapper has rewritten. The member must then do a normal read.
func (p *Probe) Respond(m Member, key []byte) (_ kv.RangeResult, ok bool) {
	p.member.Store(&m)
	echo := kv.KeyValue{Key: []byte(p.key), Value: []byte(p.key), Version: 1}
	return kv.RangeResult{Count: 1, KVs: []kv.KeyValue{echo}}, string(key) == p.key
}
