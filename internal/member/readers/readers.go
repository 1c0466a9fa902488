// Package readers stores the reports in which programs state which configuration they use. Each
// report is a [kv.ConfigReader], stored as JSON in a key with a lease. The member writes the key on
// behalf of the program. The program therefore needs no write permission, and cannot report in the
// name of another caller.
package readers

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/url"
	"regexp"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/text/deepjson"
	"github.com/concord-kv/concord/kv"
)

const (
	keyPrefix = wiring.ReadersPrefix // followed by CALLER/ID
	ttl       = 20 * time.Second
)

var validID = regexp.MustCompile(`^[A-Za-z0-9]{1,64}$`)

// Host implements [wiring.Readers]. Applications report which configuration they use, and Host
// stores and lists these reports.
type Host struct {
	Store   kv.Store
	Machine *machine.Machine
	Caller  func(context.Context) *kv.Caller

	space space
}

// asMember returns a context for requests that the member makes on its own behalf. The context ends
// with ctx, but does not contain the caller or the access token of ctx.
func asMember(ctx context.Context) (context.Context, func()) {
	own, cancel := context.WithCancel(kv.WithAuthor(context.Background(), kv.Author{Interface: kv.InterfaceCluster}))
	stop := context.AfterFunc(ctx, cancel)
	return own, func() { stop(); cancel() }
}

func (h *Host) user(ctx context.Context) string { return trust.AuthorName(h.Caller(ctx)) }

func (h *Host) keyOf(ctx context.Context, id string) []byte {
	return []byte(keyPrefix + cmp.Or(url.PathEscape(h.user(ctx)), "%") + "/" + id)
}

func (h *Host) authorize(ctx context.Context, prefixes, keys []string) (err error) {
	subject := h.Machine.Subject(h.Caller(ctx))
	for _, p := range prefixes {
		err = cmp.Or(err, subject.CheckKeys(kv.ReadAccess, []byte(cmp.Or(p, "\x00")), kv.Prefix([]byte(p))))
	}
	for _, key := range keys {
		err = cmp.Or(err, subject.CheckKeys(kv.ReadAccess, []byte(key), nil))
	}
	return err
}

// keepPermitted removes from r the keys and prefixes that the caller may not read. It returns an
// error only if all of them are denied.
func (h *Host) keepPermitted(ctx context.Context, r *kv.ConfigReader) error {
	denial := h.authorize(ctx, r.Prefixes, r.Keys)
	if denial == nil {
		return nil
	}
	r.Prefixes = slices.DeleteFunc(slices.Clone(r.Prefixes), func(p string) bool { return h.authorize(ctx, []string{p}, nil) != nil })
	r.Keys = slices.DeleteFunc(slices.Clone(r.Keys), func(key string) bool { return h.authorize(ctx, nil, []string{key}) != nil })
	if len(r.Prefixes)+len(r.Keys) == 0 {
		return denial
	}
	return nil
}

func (h *Host) ReportReader(ctx context.Context, r kv.ConfigReader) error {
	r.Caller = h.user(ctx)
	key := h.keyOf(ctx, r.ID)
	switch {
	case !validID.MatchString(r.ID) || r.Name == "" || len(r.Prefixes)+len(r.Keys) == 0:
		return kv.Errorf(kv.InvalidArgument, "a report needs an ID of 1 to 64 letters and digits, a name, and a prefix or key")
	case r.Reads(string(key)):
		return kv.Errorf(kv.InvalidArgument, "a program that reads %s cannot report, because each report would be a change", keyPrefix)
	}
	own, cancel := asMember(ctx)
	defer cancel()
	lease, isStored := h.findEqual(ctx, own, key, r)
	if isStored {
		// The renewal passes through the log, so the second comparison is linearizable without a
		// further request to the leader.
		renewed, _ := h.renew(kv.AllowDelay(own), lease) // after an error, store tries again
		_, isStored = h.findEqual(ctx, own, key, r)
		if renewed && isStored {
			return nil
		}
	}
	old, value, err := h.prepare(ctx, own, key, &r, kv.Strong)
	if err != nil {
		return err
	}
	if err := h.space.admit(h.Machine, h.keyOf(ctx, ""), old.Value, value); err != nil {
		return cmp.Or(h.recordRefusal(ctx, &r, err), err)
	}
	return h.store(own, key, old, value)
}

// prepare returns the report in a key, and the value that r should give it. ctx contains the
// caller, and own is the result of asMember.
func (h *Host) prepare(
	ctx, own context.Context, key []byte, r *kv.ConfigReader, level kv.ReadLevel,
) (old kv.KeyValue, value []byte, _ error) {
	old, revision, err := h.load(own, key, level)
	if err = cmp.Or(err, h.keepPermitted(ctx, r)); err != nil {
		return kv.KeyValue{}, nil, err
	}
	forgetForeignRevisions(r, revision)
	return old, encode(storedReport{ConfigReader: *r}), nil
}

// findEqual reports whether r would leave this member's copy of the key unchanged, and returns the
// lease of that copy.
func (h *Host) findEqual(ctx, own context.Context, key []byte, r kv.ConfigReader) (kv.LeaseID, bool) {
	old, value, err := h.prepare(ctx, own, key, &r, kv.Eventual)
	return old.Lease, err == nil && bytes.Equal(old.Value, value)
}

func encode(r storedReport) []byte {
	value, _ := json.Marshal(r) // cannot fail for this type
	return value
}

// load returns the key of a report, or the zero value, and the current revision.
func (h *Host) load(ctx context.Context, key []byte, level kv.ReadLevel) (kv.KeyValue, kv.Revision, error) {
	res, err := h.Store.Range(ctx, kv.Range{Key: key, Level: level})
	if len(res.KVs) == 0 {
		return kv.KeyValue{}, res.Revision, err
	}
	return res.KVs[0], res.Revision, err
}

// renew renews the lease of a report. It returns false if the report needs a new lease.
func (h *Host) renew(ctx context.Context, lease kv.LeaseID) (bool, error) {
	if lease == 0 {
		return false, nil
	}
	res, err := h.Store.KeepAlive(ctx, lease)
	if errors.Is(err, kv.ErrLeaseNotFound) {
		return false, nil
	}
	// A report that a release up to 0.7.0 has stored can have a lease that a caller has granted.
	return err == nil && res.TTL == ttl, err
}

// store renews the lease of a report, and writes the report if it is new or differs from old.
func (h *Host) store(ctx context.Context, key []byte, old kv.KeyValue, value []byte) error {
	lease := old.Lease
	renewed, err := h.renew(ctx, lease)
	if err != nil {
		return err
	}
	if renewed && bytes.Equal(old.Value, value) {
		return nil
	}
	if !renewed {
		// The ID is random. A caller could grant a lease with a predictable ID first, and so give
		// the report any TTL.
		granted, err := h.Store.Grant(ctx, kv.Grant{TTL: ttl})
		if err != nil {
			return err
		}
		lease = granted.ID
	}
	_, err = kv.Put(ctx, h.Store, key, value, kv.WithLease(lease))
	return err
}

// forgetForeignRevisions clears the revisions in an application's report r that are higher than the
// store's current revision. Such revisions come from an earlier cluster. They would make the
// application's configuration look up to date.
func forgetForeignRevisions(r *kv.ConfigReader, current kv.Revision) {
	if r.Rejected > int64(current) {
		r.Revision = 0
		r.Rejected = 0
		r.Reason = ""
	}
	if r.Revision > int64(current) {
		r.Revision = 0
	}
}

func (h *Host) RemoveReader(ctx context.Context, id string) error {
	if !validID.MatchString(id) { // no such report exists, and a caller must not remove a refusal
		return nil
	}
	own, cancel := asMember(ctx)
	defer cancel()
	_, err := h.Store.Txn(own, kv.Txn{Success: []kv.Op{{Kind: kv.OpDelete, Key: h.keyOf(ctx, id)}}}) // its lease expires
	return err
}

func (h *Host) Readers(ctx context.Context, prefix string) ([]kv.ConfigReader, error) {
	own, cancel := asMember(ctx)
	defer cancel()
	// Make a linearizable read of an arbitrary key, so that this member has applied all changes of
	// the permissions.
	_, err := h.Store.Range(own, kv.Range{Key: []byte(keyPrefix)})
	if err = cmp.Or(err, h.authorize(ctx, []string{prefix}, nil)); err != nil {
		return nil, err
	}
	stored, err := h.Store.Range(own, kv.Range{Key: []byte(keyPrefix), End: kv.Prefix([]byte(keyPrefix))})
	if err != nil {
		return nil, err
	}
	all := []kv.ConfigReader{}
	for _, k := range stored.KVs {
		var whole storedReport
		_ = deepjson.Unmarshal(k.Value, &whole) // an invalid report reads nothing
		r := whole.within(prefix)
		if len(r.Keys)+len(r.Prefixes) > 0 {
			all = append(all, r)
		}
	}
	slices.SortStableFunc(all, func(a, b kv.ConfigReader) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Instance, b.Instance))
	})
	return all, nil
}
