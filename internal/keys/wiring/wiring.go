// Package wiring finds the functions of the member behind a store, which a program may have wrapped.
//
// A wrapper can hide methods, but it passes reads on. [Find] therefore sends one read through the store. The member
// recognizes its context, and responds without reading its state. This shows which member is behind the wrapper, and whether
// the wrapper changes keys or values.
package wiring

import (
	"context"
	"crypto/rand"
	"reflect"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/kv"
)

// Member contains the functions of a member. Add new ones here, and not to the public type [kv.Capabilities].
type Member struct {
	kv.Capabilities
	// Access and Doctor are nil for a store that is no member.
	Access Access
	Doctor Doctor
	// Readers is nil for a store that is no member, or that changes keys.
	Readers kv.ReaderRegistry
	// Hidden names the fields of Capabilities that are nil only because of a wrapper.
	Hidden []string
}

// probeTimeout limits the read of a changed key while the cluster has no leader.
const probeTimeout = time.Second

// Find returns the functions that are correct for the clients of store.
func Find(store kv.Store, cluster kv.Cluster) Member {
	declared := kv.CapabilitiesOf(store, cluster)
	all, unchanged := send(store)
	if all == nil {
		all = &Member{Capabilities: declared}
	}
	m := *all
	m.Capabilities = declared
	// These functions name keys, and do not pass through the store. A wrapper that states its capabilities decides itself.
	if !unchanged && m.Owner != any(store) {
		m.History, m.Quotas, m.Schemas = nil, nil, nil
	}
	if !unchanged {
		m.Readers = nil
	}
	if m.TokenLimits == nil { // a wrapper cannot lift the limits that the cluster stores
		m.TokenLimits = all.TokenLimits
	}
	if m.ReportCallers == nil {
		m.ReportCallers = all.ReportCallers
	}
	all.Owner, all.CallbackWatcher, all.KeepAliveMany = nil, nil, nil // clients do not notice their absence
	for field, value := range reflect.ValueOf(all.Capabilities).Fields() {
		if !value.IsNil() && reflect.ValueOf(m.Capabilities).FieldByIndex(field.Index).IsNil() {
			m.Hidden = append(m.Hidden, field.Name)
		}
	}
	return m
}

// send returns the member behind store or nil, and whether a key and its value pass through store unchanged.
func send(store kv.Store) (_ *Member, unchanged bool) {
	if store == nil {
		return nil, false
	}
	key := "concord-probe-" + rand.Text()
	p := &Probe{key: key}
	ctx, cancel := context.WithTimeout(context.WithValue(context.Background(), probeKey{}, p), probeTimeout)
	defer cancel()
	res, err := store.Range(ctx, kv.Range{Key: []byte(key)})
	return p.member.Load(), err == nil && len(res.KVs) == 1 && string(res.KVs[0].Key) == key && string(res.KVs[0].Value) == key
}

type probeKey struct{}

// Probe is the read that [Find] sends.
type Probe struct {
	key    string
	member atomic.Pointer[Member]
}

// ProbeOf returns nil for the context of an ordinary read.
func ProbeOf(ctx context.Context) *Probe {
	p, _ := ctx.Value(probeKey{}).(*Probe)
	return p
}

// Respond records the member, and returns the result of the read. It returns false for any other key, which the wrapper
// has changed or reads for itself. The member must then read that key as usual.
func (p *Probe) Respond(m Member, key []byte) (_ kv.RangeResult, ok bool) {
	p.member.Store(&m)
	return kv.RangeResult{Count: 1, KVs: []kv.KeyValue{{Key: []byte(p.key), Value: []byte(p.key), Version: 1}}}, string(key) == p.key
}
