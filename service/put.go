package service

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/internal/registry/target"
	"github.com/concord-kv/concord/kv"
)

// The TTL is the time after which the instance of a crashed process disappears. DefaultTTL applies
// if the caller sets no TTL. MinTTL is the shortest valid TTL.
const (
	DefaultTTL = 10 * time.Second
	MinTTL     = time.Second
)

// ErrNotRegistered means that the service has no instance with the given ID.
var ErrNotRegistered = &kv.Error{Code: kv.NotFound, Message: "the instance is not registered"}

// Put registers an instance without automatic renewal, and returns the instance with all defaults.
// Put replaces an instance with the same ID; the health state remains if the address, the port and
// the check's target are the same. Programs that can renew a lease should call [Register] instead.
//
// If ttl is not 0, the instance disappears after this time, unless Put is called again. If the
// instance has not changed, the next call only renews the lease, and watches receive no event. If
// ttl is 0, the instance must have a [Check], and exists until [Deregister] is called.
func Put(ctx context.Context, s kv.Store, in Instance, ttl time.Duration) (Instance, error) {
	in, err := validate(ctx, s, in)
	switch {
	case err != nil:
		return in, err
	case ttl == 0 && in.Check == nil:
		return in, invalidf("the instance has no TTL and no health check, so it would remain registered after a crash: set a TTL or a check")
	case ttl != 0 && ttl < MinTTL:
		return in, invalidTTL(ttl)
	}
	if done, err := renewUnchanged(ctx, s, in, ttl); done || err != nil {
		return in, err
	}
	if ttl == 0 {
		_, err = write(ctx, s, in, 0)
		return in, err
	}
	lease, err := s.Grant(ctx, kv.Grant{TTL: ttl})
	if err != nil {
		return in, err
	}
	_, err = write(ctx, s, in, lease.ID) // after an error, the lease expires
	return in, err
}

// PutWithLease is like [Put] with a lease that the caller grants and renews. If the instance is
// already registered with this lease and has not changed, PutWithLease writes nothing.
func PutWithLease(ctx context.Context, s kv.Store, in Instance, lease kv.LeaseID) (Instance, error) {
	in, err := validate(ctx, s, in)
	if err != nil || lease == 0 {
		return in, cmp.Or(err, error(kv.ErrLeaseNotFound))
	}
	stored, err := findUnchanged(ctx, s, in)
	if err == nil && (stored == nil || stored.Lease != lease) {
		_, err = write(ctx, s, in, lease)
	}
	return in, err
}

func invalidTTL(ttl time.Duration) error {
	return invalidf("invalid TTL %v: must be at least %v", ttl, MinTTL)
}

type memberLister interface {
	Members(context.Context) ([]kv.Member, error)
}

func validate(ctx context.Context, s kv.Store, in Instance) (Instance, error) {
	in, err := in.Validate()
	cluster, ok := s.(memberLister)
	if err != nil || in.Check == nil || !ok {
		return in, err
	}
	members, err := cluster.Members(ctx)
	if err != nil {
		return in, err
	}
	host, port, _ := in.Check.Target() // valid after Validate
	// Reject a service health check that points at a port of a Concord member. The members would
	// refuse to run it anyway, but this gives an earlier error.
	if err := target.CheckPort(target.HostsOf(members), host, port); err != nil {
		return in, invalidf("invalid check: %w", err)
	}
	return in, nil
}

// renewUnchanged checks whether the service instance is already registered with identical settings
// and TTL. If so, it only renews the lease and returns true.
func renewUnchanged(ctx context.Context, s kv.Store, in Instance, ttl time.Duration) (done bool, err error) {
	stored, err := findUnchanged(ctx, s, in)
	if stored == nil {
		return false, err
	}
	if ttl == 0 || stored.Lease == 0 {
		return ttl == 0 && stored.Lease == 0, nil
	}
	renewed, err := s.KeepAlive(ctx, stored.Lease)
	return err == nil && renewed.TTL == ttl.Truncate(time.Millisecond), ignore(err, kv.ErrLeaseNotFound, kv.ErrPermissionDenied)
}

// findUnchanged checks whether the service instance is already registered with identical settings.
// If so, it returns the key-value pair that stores the registration. Otherwise it returns nil.
func findUnchanged(ctx context.Context, s kv.KV, in Instance) (*kv.KeyValue, error) {
	stored, err := kv.Get(ctx, s, in.ref().InstanceKey(), kv.Strong)
	if err != nil || !bytes.Equal(stored.Value, in.Value()) || stored.Expires != 0 {
		return nil, ignore(err, kv.ErrKeyNotFound, kv.ErrPermissionDenied) // a caller may have only the permission to write
	}
	if in.Check != nil {
		check, err := kv.Get(ctx, s, in.ref().CheckKey(), kv.Strong)
		if err != nil || !bytes.Equal(check.Value, in.Check.value()) || check.Lease != stored.Lease {
			return nil, ignore(err, kv.ErrKeyNotFound, kv.ErrPermissionDenied)
		}
	} else if health, err := kv.Get(ctx, s, in.ref().HealthKey(), kv.Strong); err == nil && hasCheck(health, stored) {
		return nil, nil // the stored instance was registered with a health check
	} else if err := ignore(err, kv.ErrKeyNotFound, kv.ErrPermissionDenied); err != nil {
		return nil, err
	}
	return &stored, nil
}

func hasCheck(health, instance kv.KeyValue) bool {
	// Look at the value of a disabled instance's health key. The key's presence proves nothing,
	// because it exists even without a health check.
	if h := servicekey.ParseHealth(health.Value); h.Disabled {
		return h.CheckState != ""
	}
	return health.Lease == instance.Lease
}

func ignore(err error, expected ...error) error {
	for _, e := range expected {
		if errors.Is(err, e) {
			return nil
		}
	}
	return err
}

func (c *Check) value() []byte {
	value, _ := json.Marshal(c) // never fails for these types
	return value
}

// DryRun returns the error that a registration of the instance would return because of an invalid
// field or a missing permission. It changes no key. A program can call DryRun before a slow
// initialization.
func DryRun(ctx context.Context, s kv.Store, in Instance) error {
	in, err := validate(ctx, s, in)
	if err != nil {
		return err
	}
	// Check the permissions without writing anything, by placing the writes in the Failure branch.
	// The store checks the permissions of both branches, but a transaction without comparisons
	// never takes this one.
	_, err = s.Txn(ctx, kv.Txn{Failure: putOps(in, 0, servicekey.HealthValue{State: string(Unknown)})})
	return explainPermission(in, err)
}

func explainPermission(in Instance, err error) error {
	if !errors.Is(err, kv.ErrPermissionDenied) {
		return err
	}
	needed := servicekey.ServicePrefix(in.Service)
	if in.Check != nil {
		needed += ", and for its health check " + CheckPrefix + in.Service + "/"
	}
	return fmt.Errorf("%w: the registration needs the permission to write %s", err, needed)
}

// putOps returns the operations that register a valid service instance. The lease can be 0.
func putOps(in Instance, lease kv.LeaseID, health servicekey.HealthValue) []kv.Op {
	r := in.ref()
	ops := []kv.Op{{Kind: kv.OpPut, Key: r.InstanceKey(), Value: in.Value(), Lease: lease}}
	if in.Check != nil {
		// Store the health check and an initial health state. Without a state, the instance would
		// appear as "up" before its first check. A caller relies on the health state being the last
		// operation.
		ops = append(ops, kv.Op{Kind: kv.OpPut, Key: r.CheckKey(), Value: in.Check.value(), Lease: lease},
			kv.Op{Kind: kv.OpPut, Key: r.HealthKey(), Value: health.Value(), Lease: lease})
	}
	return ops
}

// write stores a service instance, which must be valid, and returns the revision of the write. The
// lease ID 0 means no lease.
func write(ctx context.Context, s kv.KV, in Instance, lease kv.LeaseID) (kv.Revision, error) {
	t := kv.Txn{Success: putOps(in, lease, servicekey.HealthValue{State: string(Unknown)})}
	if in.Check != nil {
		same, err := keepHealth(ctx, s, in)
		if err != nil {
			return 0, err
		}
		if same != nil {
			t.Compare, t.Failure = same, slices.Clone(t.Success)
			health := &t.Success[len(t.Success)-1]
			health.Value, health.IgnoreValue = nil, true
		}
	} else if err := detachCheck(ctx, s, in); err != nil {
		return 0, err
	}
	res, err := s.Txn(ctx, t)
	if err != nil || in.Check != nil {
		return res.Revision, explainPermission(in, err)
	}
	r := in.ref()
	// The new registration has no health check, so delete any check left by an earlier registration
	// with this ID. Ignore a lack of permission.
	if _, err = kv.Get(ctx, s, r.HealthKey(), kv.Strong); err == nil {
		_, err = s.Txn(ctx, kv.Txn{
			Compare: []kv.Compare{unchangedSince(r.InstanceKey(), res.Revision)},
			Success: []kv.Op{{Kind: kv.OpDelete, Key: r.CheckKey()}},
		})
	}
	return res.Revision, ignore(err, kv.ErrKeyNotFound, kv.ErrPermissionDenied)
}

// detachCheck keeps a leftover health check from testing the old address of a service instance.
// Call it before writing an instance that has no check.
func detachCheck(ctx context.Context, s kv.KV, in Instance) error {
	r := in.ref()
	res, err := kv.GetKeys(ctx, s, 0, r.InstanceKey(), r.HealthKey())
	if err != nil || slices.Contains(res.KVs, nil) {
		return ignore(err, kv.ErrPermissionDenied)
	}
	instance := res.KVs[0]
	if stored, err := parseInstance(r, instance.Value); err == nil && stored.HostPort() == in.HostPort() {
		return nil
	}
	// Test whether the caller may delete the health check. A transaction without conditions never
	// executes its Failure branch, but the store checks the permissions of both branches.
	_, err = s.Txn(ctx, kv.Txn{Failure: []kv.Op{{Kind: kv.OpDelete, Key: r.CheckKey()}}})
	// If the caller may not delete the health check, delete the service instance, which is about to
	// be written again. The leader then removes the check, as it does any check that is older than
	// its instance.
	if errors.Is(err, kv.ErrPermissionDenied) {
		_, err = s.Txn(ctx, kv.Txn{
			Compare: []kv.Compare{{Key: instance.Key, Target: kv.CompareMod, Number: int64(instance.ModRevision)}},
			Success: []kv.Op{{Kind: kv.OpDelete, Key: instance.Key}},
		})
	}
	return explainPermission(in, err)
}

// keepHealth decides whether an updated service instance can keep its health state. That requires
// the same address, port and target of the health check as before.
//
// It returns transaction conditions that protect the update against concurrent changes. The result
// is nil if the health state cannot be kept, or if read permission is missing.
func keepHealth(ctx context.Context, s kv.KV, in Instance) ([]kv.Compare, error) {
	r := in.ref()
	res, err := kv.GetKeys(ctx, s, 0, r.InstanceKey(), r.CheckKey(), r.HealthKey())
	if err != nil || slices.Contains(res.KVs, nil) {
		return nil, ignore(err, kv.ErrPermissionDenied)
	}
	instance, check, health := res.KVs[0], res.KVs[1], res.KVs[2]
	stored, invalid := parseInstance(r, instance.Value)
	current := instance.CreateRevision <= check.ModRevision && check.ModRevision <= health.ModRevision
	if invalid != nil || !current || stored.HostPort() != in.HostPort() {
		return nil, nil
	}
	if old, invalid := ParseCheck(check.Value); invalid != nil || !old.hasSameTarget(*in.Check) {
		return nil, nil
	}
	return []kv.Compare{
		{Key: instance.Key, Target: kv.CompareMod, Number: int64(instance.ModRevision)},
		{Key: check.Key, Target: kv.CompareMod, Number: int64(check.ModRevision)},
		{Key: health.Key, Target: kv.CompareCreate, Number: int64(health.CreateRevision)}, // the leader can change its value
	}, nil
}

// Deregister removes a service instance, even a failed one that is still listed. It returns
// [ErrNotRegistered] if the instance does not exist.
//
// The leader deletes the instance's health check afterwards. Deregister does not undo [Disable].
func Deregister(ctx context.Context, s kv.KV, name, id string) error {
	ref, err := parseRef(name, id)
	if err != nil {
		return err
	}
	res, err := retry.DeleteCurrent(keyclass.Intervention(ctx, "service deregister"), s, ref.InstanceKey(), deleteOps(ref))
	// If the instance has registered again during this call, res.Succeeded is false. Report
	// success, as if the deregistration had come first.
	if err == nil && res.Succeeded && res.Ops[0].Deleted+res.Ops[1].Deleted+res.Ops[2].Deleted == 0 {
		return fmt.Errorf("%s: %w", ref, ErrNotRegistered)
	}
	return err
}

// DeregisterWithLease is like [Deregister], but does nothing if the instance is registered without
// this lease, for example by a later process. It reports whether it has removed the instance.
func DeregisterWithLease(ctx context.Context, s kv.KV, name, id string, lease kv.LeaseID) (removed bool, err error) {
	ref, err := parseRef(name, id)
	if err != nil {
		return false, err
	}
	return deleteOwn(ctx, s, ref, lease)
}

// deleteOwn removes a service instance if it has the given lease.
func deleteOwn(ctx context.Context, s kv.KV, ref servicekey.Ref, lease kv.LeaseID) (removed bool, err error) {
	key := ref.InstanceKey()
	found, err := s.Range(ctx, kv.Range{Key: key, KeysOnly: true})
	if err != nil {
		return false, err
	}
	// Require an unchanged key, so that a delayed duplicate of this request cannot delete a later
	// registration with the same lease.
	own := []kv.Compare{{Key: key, Target: kv.CompareLease, Number: int64(lease)}, unchangedSince(key, found.Revision)}
	res, err := s.Txn(ctx, kv.Txn{Compare: own, Success: deleteOps(ref)})
	// If the transaction deleted nothing, the service instance's lease may have expired already. An
	// expiry leaves behind a crash record and a copy of the instance, so delete those.
	if err == nil && !res.Succeeded {
		expired := []kv.Compare{
			{Key: key, Target: kv.CompareCreate}, unchangedSince(ref.RetainedKey(), res.Revision), unchangedSince(ref.CrashKey(), res.Revision),
		}
		res, err = s.Txn(ctx, kv.Txn{Compare: expired, Success: deleteOps(ref)})
	}
	return res.Succeeded && res.Ops[0].Deleted+res.Ops[1].Deleted > 0, err
}

// unchangedSince returns the condition that key is missing, or was not written after rev.
func unchangedSince(key []byte, rev kv.Revision) kv.Compare {
	return kv.Compare{Key: key, Target: kv.CompareMod, Relation: kv.Less, Number: int64(rev + 1)}
}

func deleteOps(r servicekey.Ref) []kv.Op {
	return []kv.Op{
		{Kind: kv.OpDelete, Key: r.InstanceKey()}, {Kind: kv.OpDelete, Key: r.RetainedKey()},
		{Kind: kv.OpDelete, Key: r.CrashKey()}, {Kind: kv.OpDelete, Key: r.HealthKey()},
	}
}
