package wiring

import (
	"context"
	"crypto/rand"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/kv"
)

// Probe lets [Find] locate the member inside a wrapped store. A wrapper can hide the member's methods, but it forwards reads. So Find
// reads a random key, and puts a Probe into the context. The member stores a reference to itself in the Probe, and returns a known
// response. A different response shows that the wrapper changes keys or values.
type Probe struct {
	key    string
	member atomic.Pointer[Member]
}

type probeKey struct{}

// probeTimeout is the timeout for a [Probe], a special read that finds the member behind a wrapped store. The member normally
// recognizes the probe and answers at once. But a wrapper may change the probe's key. The member then does a real read, which blocks
// without a leader.
const probeTimeout = time.Second

// sendProbe finds the member behind a store that may be a wrapper; see [Probe]. It returns nil if it finds none. The second result is
// true if no wrapper has modified the probe's key or value.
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

// Respond answers the read with which [Find] searches for the member behind a wrapped store. It saves m as that member, and returns a
// fake result with p.key as key and value.
//
// It returns false if the key is not p.key, for example because a wrapper has changed it. The member must then do a normal read.
func (p *Probe) Respond(m Member, key []byte) (_ kv.RangeResult, ok bool) {
	p.member.Store(&m)
	echo := kv.KeyValue{Key: []byte(p.key), Value: []byte(p.key), Version: 1}
	return kv.RangeResult{Count: 1, KVs: []kv.KeyValue{echo}}, string(key) == p.key
}
