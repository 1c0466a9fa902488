package registry

import (
	"time"

	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

// expiryWindow is how long each member remembers that the lease of a service instance has expired.
// The leader records such an expiry in a [servicekey.Crash] key. If the leader fails first, its
// successor can still write the key within this time.
const expiryWindow = time.Minute

// crashes tracks the service instances that have ended without deregistering. The leader
// temporarily keeps the registration data of each such instance in a [servicekey.Crash] key.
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
	// obsolete is true if the crashed service instance has since registered again. The leader then
	// deletes this crash key, whether or not the instance still runs.
	obsolete bool
}

// instanceWritten updates the crash records after a service instance's key was written or deleted.
// Pass the instance as it was before, or zero if it was missing or invalid. The caller holds m.mu.
func (m *mirror) instanceWritten(ref servicekey.Ref, before service.Instance, exists bool) {
	delete(m.crashes.unrecorded, ref)
	stored, isStored := m.crashes.stored[ref]
	wasInService := before.ID != "" && !before.Disabled
	switch {
	case exists && isStored:
		stored.obsolete = true
		m.crashes.stored[ref] = stored
		mark(m.forSupervisor, ref)
	// An instance whose key has expired counts as crashed.
	case !exists && wasInService && m.member.IsExpiry(m.revision):
		m.crashes.unrecorded[ref] = expiry{instance: before, at: time.Now(), revision: m.revision}
		mark(m.forSupervisor, ref)
	}
}

// setCrashKey updates the mirror after a [servicekey.Crash] key was written or deleted. Such a key
// records that the lease of a service instance has expired. The caller holds m.mu.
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

// planCrash returns the operation that records the crash of a service instance, or deletes an
// obsolete crash record; see [servicekey.Crash]. It returns nil if there is nothing to do. The
// caller holds m.mu.
func (m *mirror) planCrash(ref servicekey.Ref) []kv.Op {
	stored := m.crashes.stored[ref]
	// notReplaced is the condition that nobody has written the crash key since it was read. Without
	// it, we could overwrite the cause of the crash, which the program that ran the service
	// instance may just have stored.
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

// isRecent reports whether a service instance expired at most expiryWindow ago.
func (m *mirror) isRecent(e expiry) bool {
	// Find the revision that was current expiryWindow ago, to judge the age of the expiry by its
	// revision too. The timestamp e.at is not enough, because an old expiry gets a new timestamp
	// when the log is replayed.
	oldest := m.member.RevisionAt(m.member.Status().Time - kv.Time(expiryWindow.Milliseconds()))
	return time.Since(e.at) <= expiryWindow && e.revision > oldest
}

// markAllCrashes asks the [supervisor] to examine all crashed service instances. The supervisor
// then records new crashes in the store, and deletes obsolete records. The caller holds m.mu.
func (m *mirror) markAllCrashes() {
	for ref := range m.crashes.unrecorded { // the order has no effect
		mark(m.forSupervisor, ref)
	}
	for ref := range m.crashes.stored { // the order has no effect
		mark(m.forSupervisor, ref)
	}
}
