package registry

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

// checkersPerCheck is the maximum number of members that run one health check.
const checkersPerCheck = 3

// vote is the health check result of one member, stored as JSON in a [servicekey.Vote] key.
type vote struct {
	// Check is the ModRevision of the health check definition that produced this result.
	Check  kv.Revision   `json:"check"`
	State  service.State `json:"state"`
	Reason string        `json:"reason,omitempty"`
	// Remove is true if the instance has been down for longer than service.Check.RemoveAfter.
	Remove bool `json:"remove,omitempty"`
}

func parseVote(k kv.KeyValue) (v vote) {
	if json.Unmarshal(k.Value, &v) != nil {
		return vote{}
	}
	return v
}

// assigned returns the IDs of the members that run the health check of a service instance. It uses
// rendezvous hashing (Thaler and Ravishankar), so few checks move when a member joins or leaves.
// The caller holds m.mu.
func (m *mirror) assigned(ref servicekey.Ref) []string {
	ids := slices.DeleteFunc(slices.Sorted(maps.Keys(m.checkers)), func(id string) bool { return m.checkers[id].NoChecks })
	if len(ids) <= checkersPerCheck {
		return ids
	}
	scores := make(map[string]uint64, len(ids))
	for _, id := range ids {
		sum := sha256.Sum256([]byte(id + "/" + ref.String()))
		scores[id] = binary.BigEndian.Uint64(sum[:])
	}
	slices.SortStableFunc(ids, func(a, b string) int { return cmp.Compare(scores[a], scores[b]) })
	return ids[:checkersPerCheck]
}

// decide computes the health state of a service instance from the results (votes) of the members
// that check it. checkers is the number of these members. The state changes only if more than half
// of them agree.
func decide(current servicekey.HealthValue, votes []vote, checkers int) (next servicekey.HealthValue, remove bool) {
	counts, removals, reason := map[service.State]int{}, 0, ""
	for _, v := range votes {
		counts[v.State]++
		removals += count(v.Remove)
		// Members can report different reasons for a failure. Prefer the reason that is already
		// stored, to avoid a needless watch event.
		if v.State == service.Down && (reason == "" || v.Reason == current.Reason) {
			reason = v.Reason
		}
	}
	majority := checkers/2 + 1
	switch {
	case counts[service.Up] >= majority:
		next = servicekey.HealthValue{State: string(service.Up)}
	case counts[service.Down] >= majority:
		next = servicekey.HealthValue{State: string(service.Down), Reason: reason}
	case counts[service.Up]+counts[service.Unknown] >= majority && current.State == string(service.Down):
		next = servicekey.HealthValue{State: string(service.Unknown), Reason: "the instance is recovering"}
	}
	if next.State == "" {
		next = current
	}
	return next, removals >= majority
}

// planCheck returns the operations that update the keys of one health check. m.mu must be held.
func (m *mirror) planCheck(ref servicekey.Ref) (ops []kv.Op) {
	c := m.checks[ref]
	if c == nil {
		return nil
	}
	var created kv.Revision
	if s := m.services[ref.Service]; s != nil {
		created = s.created[ref.ID]
	}
	// A health check is invalid if it was stored before the service instance was registered. It is
	// left over from an earlier instance with the same ID.
	valid := created != 0 && c.check.ModRevision >= created
	assigned := m.assigned(ref)
	var votes []vote
	for _, id := range slices.Sorted(maps.Keys(c.votes)) {
		if v := parseVote(c.votes[id]); valid && v.Check == c.check.ModRevision && slices.Contains(assigned, id) {
			votes = append(votes, v)
		} else {
			ops = appendDelete(ops, c.votes[id])
		}
	}
	switch {
	case valid:
		return append(ops, m.planHealth(ref, created, votes, len(assigned))...)
	case created != 0 && c.maintenance.ModRevision != 0:
		return append(appendDelete(ops, c.check), c.putHealth(ref, servicekey.HealthValue{}, created)...)
	}
	return appendDelete(appendDelete(ops, c.check), c.health)
}

const noCheckers = "no member runs health checks; start a member without --no-health-checks"

// planHealth returns the operations that update an instance according to the members' health check
// results. The instance must have a valid check. m.mu must be held.
func (m *mirror) planHealth(ref servicekey.Ref, created kv.Revision, votes []vote, checkers int) []kv.Op {
	c := m.checks[ref]
	current := servicekey.ParseHealth(c.health.Value).Enabled()
	if c.health.ModRevision < c.check.ModRevision || current.State == "" || current.Reason == noCheckers {
		current = servicekey.HealthValue{State: string(service.Unknown)}
	}
	next, remove := decide(current, votes, checkers)
	if checkers == 0 && len(m.checkers) > 0 && next.State == string(service.Unknown) {
		next.Reason = noCheckers
	}
	next.Since = failingSince(current, next)
	if !remove || m.isRetained(ref) || c.maintenance.ModRevision != 0 {
		return c.putHealth(ref, next, c.check.ModRevision)
	}
	return []kv.Op{conditional(kv.Op{Kind: kv.OpDelete, Key: ref.InstanceKey()},
		unchanged(ref.CheckKey(), c.check.ModRevision), unchanged(ref.MaintenanceKey(), 0),
		kv.Compare{Key: ref.InstanceKey(), Target: kv.CompareCreate, Number: int64(created)})}
}

// failingSince returns the time at which the instance went down, in Unix milliseconds, or 0 if it
// has not failed. The time does not change until the instance is up again. current and next are the
// health of the instance before and after an update.
func failingSince(current, next servicekey.HealthValue) int64 {
	goesDown := next.State == string(service.Down) && current.State != string(service.Down)
	switch {
	case next.State == string(service.Up):
		return 0
	case goesDown && current.Since == 0:
		return time.Now().UnixMilli()
	}
	return current.Since
}

// putHealth returns the operation that stores a service instance's health check result, or nil if
// the stored result is up to date. For a disabled instance without a health check, pass a zero
// result.
func (c *checkState) putHealth(ref servicekey.Ref, result servicekey.HealthValue, since kv.Revision) []kv.Op {
	put := kv.Op{Kind: kv.OpPut, Key: ref.HealthKey(), Lease: c.check.Lease}
	if c.maintenance.ModRevision != 0 {
		result, put.Lease = result.During(servicekey.ParseMaintenance(c.maintenance.Value)), 0
	}
	// Skip the write if the stored health result is the same and is recent enough. A result is too
	// old if it predates the health check's definition or the instance's registration.
	if c.health.ModRevision >= since && servicekey.ParseHealth(c.health.Value) == result {
		return nil
	}
	put.Value = result.Value()
	return []kv.Op{conditional(put, unchanged(ref.CheckKey(), c.check.ModRevision), unchanged(put.Key, c.health.ModRevision),
		unchanged(ref.MaintenanceKey(), c.maintenance.ModRevision))}
}

// appendDelete appends an operation that deletes the key k, if k exists. The operation has no
// effect if the ModRevision of the key has changed in the meantime.
func appendDelete(ops []kv.Op, k kv.KeyValue) []kv.Op {
	if k.ModRevision == 0 {
		return ops
	}
	return append(ops, conditional(kv.Op{Kind: kv.OpDelete, Key: k.Key}, unchanged(k.Key, k.ModRevision)))
}

func unchanged(key []byte, rev kv.Revision) kv.Compare {
	return kv.Compare{Key: key, Target: kv.CompareMod, Number: int64(rev)}
}

func conditional(op kv.Op, conditions ...kv.Compare) kv.Op {
	return kv.Op{Kind: kv.OpTxn, Txn: &kv.Txn{Compare: conditions, Success: []kv.Op{op}}}
}
