package registry

import (
	"time"

	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

// expiryWindow is how long each member remembers that the lease of an instance has expired, while no [servicekey.Crash] key records this
// yet. If the leader changes in this time, the new leader can still write the key.
const expiryWindow = time.Minute

// crashes contains what the leader needs to write and delete the keys of the kind [servicekey.Crash].
type crashes struct {
	unrecorded map[servicekey.Ref]expiry
	stored     map[servicekey.Ref]crashKey
}

// expiry records that the lease or the TTL of a service instance has expired.
type expiry struct {
	instance service.Instance
	at       time.Time
	revision kv.Revision
}

type crashKey struct {
	revision kv.Revision
	// obsolete is true if the instance has registered again after the crash, even if it has stopped since. The leader then
	// deletes the crash key.
	obsolete bool
}

// instanceWritten updates the information about crashes after the key of a service instance was written or deleted. before is the previous
// instance, or the zero value if it was missing or invalid. The caller holds m.mu.
func (m *mirror) instanceWritten(ref servicekey.Ref, before service.Instance, exists bool) {
	delete(m.crashes.unrecorded, ref)
	stored, isStored := m.crashes.stored[ref]
	wasInService := before.ID != "" && !before.Disabled
	switch {
	case exists && isStored:
		stored.obsolete = true
		m.crashes.stored[ref] = stored
		mark(m.forSupervisor, ref)
	case !exists && wasInService && m.member.IsExpiry(m.revision):
		m.crashes.unrecorded[ref] = expiry{instance: before, at: time.Now(), revision: m.revision}
		mark(m.forSupervisor, ref)
	}
}

// setCrashKey applies a change of a crash key. The caller holds m.mu.
func (m *mirror) setCrashKey(ref servicekey.Ref, k kv.KeyValue) {
	if k.ModRevision == 0 {
		delete(m.crashes.stored, ref)
		return
	}
	delete(m.crashes.unrecorded, ref)
	s := m.services[ref.Service]
	m.crashes.stored[ref] = crashKey{revision: k.ModRevision, obsolete: s != nil && s.created[ref.ID] != 0}
	mark(m.forSupervisor, ref)
}

// planCrash returns the operation that writes or deletes the [servicekey.Crash] key of an instance, if one is needed. The caller holds
// m.mu.
func (m *mirror) planCrash(ref servicekey.Ref) []kv.Op {
	stored := m.crashes.stored[ref]
	// Change the crash key only if nobody else has written it in the meantime. The process that supervises the crashed program may have
	// stored the reason for the crash there, and this reason must not be overwritten.
	notReplaced := unchanged(ref.CrashKey(), stored.revision)
	e, expired := m.crashes.unrecorded[ref]
	switch {
	case expired && m.isRecent(e):
		crash := servicekey.CrashValue{Instance: e.instance.Value(), Since: e.at.UnixMilli(), Reason: servicekey.LeaseExpired}
		if !e.instance.Since.IsZero() { // the health check failed before the lease expired, so use the earlier time
			crash.Since = e.instance.Since.UnixMilli()
		}
		t := crash.Record(ref)
		t.Compare = append(t.Compare, notReplaced)
		return []kv.Op{{Kind: kv.OpTxn, Txn: &t}}
	case stored.obsolete:
		return []kv.Op{conditional(kv.Op{Kind: kv.OpDelete, Key: ref.CrashKey()}, notReplaced)}
	}
	return nil
}

// isRecent reports whether an expiry happened within expiryWindow. It checks the cluster time as well as the local time,
// because a restarted member applies old expiries again, which gives them a recent local time.
func (m *mirror) isRecent(e expiry) bool {
	oldest := m.member.RevisionAt(m.member.Status().Time - kv.Time(expiryWindow.Milliseconds()))
	return time.Since(e.at) <= expiryWindow && e.revision > oldest
}

// markAllCrashes queues every crashed instance for the supervisor, which then writes or deletes its crash key if needed. The caller holds
// m.mu.
func (m *mirror) markAllCrashes() {
	for ref := range m.crashes.unrecorded { // the order has no effect
		mark(m.forSupervisor, ref)
	}
	for ref := range m.crashes.stored { // the order has no effect
		mark(m.forSupervisor, ref)
	}
}
