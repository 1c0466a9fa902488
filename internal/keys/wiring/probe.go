package wiring

import (
	"context"
	"crypto/rand"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/kv"
)

// Probe is the read of a random key that [Find] sends through a wrapper. A wrapper can hide methods, but it passes reads on.
// The member finds the Probe in the context of the read, and responds without reading its state. The result shows which
// member is behind the wrapper, and whether the wrapper changes keys or values.
type Probe struct {
	key    string
	member atomic.Pointer[Member]
}

type probeKey struct{}

// probeTimeout limits how long a [Probe] waits. If a wrapper changes the key of the probe, the member executes a real read, which would
// block while the cluster has no leader.
const probeTimeout = time.Second

// sendProbe sends a [Probe] through store. It returns the member that store wraps, or nil. It also reports whether store passes keys and
// values on unchanged.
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

// Respond records the member, and returns the result of the probing read: the random key, with the same text as its value. ok
// is false if key is not the random key, because the wrapper has changed the key or makes a read of its own. The member must
// then read key as usual.
func (p *Probe) Respond(m Member, key []byte) (_ kv.RangeResult, ok bool) {
	p.member.Store(&m)
	echo := kv.KeyValue{Key: []byte(p.key), Value: []byte(p.key), Version: 1}
	return kv.RangeResult{Count: 1, KVs: []kv.KeyValue{echo}}, string(key) == p.key
}
