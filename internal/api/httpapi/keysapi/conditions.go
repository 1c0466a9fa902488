package keysapi

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/keys/clusterclock"
	"github.com/concord-kv/concord/kv"
)

// conditions contains the headers If-Match and If-None-Match of a request (RFC 9110, section 13).
type conditions struct{ ifMatch, ifNoneMatch etags }

// etags is a list of ETags. The ETag of a key is its modification revision.
type etags struct {
	set bool // the request has this header
	any bool // *
	// revisions contains the ETags of the header, parsed as revision numbers. ETags in any other
	// format are omitted, because they cannot match a key.
	revisions []kv.Revision
}

func etag(rev kv.Revision) string {
	return string(append(strconv.AppendInt([]byte{'"'}, int64(rev), 10), '"'))
}

func conditionsOf(r *httpapi.Request) (c conditions, err error) {
	h := r.Header
	// Reject an empty If-Match or If-None-Match header only in writes. In a read, an empty header
	// can come from a cache that has no ETag yet.
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		for _, name := range []string{"If-Match", "If-None-Match"} {
			if len(h[name]) > 0 && strings.Trim(strings.Join(h[name], ""), ", \t") == "" {
				return c, httpapi.Invalid("the header "+name+" is empty", "set an ETag or *, or omit the header")
			}
		}
	}
	if lines := h["If-Match"]; len(lines) > 0 {
		if c.ifMatch, err = parseETags("If-Match", lines); err != nil {
			return c, err
		}
	}
	if lines := h["If-None-Match"]; len(lines) > 0 {
		c.ifNoneMatch, err = parseETags("If-None-Match", lines)
	}
	return c, err
}

// parseETags parses the values of a header. It also accepts a revision without quotes, which is
// easier to type in a shell.
func parseETags(name string, lines []string) (t etags, err error) {
	t.set = true
	rest := strings.TrimSpace(strings.Join(lines, ","))
	if rest == "*" {
		t.any = true
		return t, nil
	}
	for rest = strings.TrimLeft(rest, ", \t"); rest != ""; { // a list can have empty elements
		weak := strings.HasPrefix(rest, "W/")
		rest = strings.TrimPrefix(rest, "W/")
		var tag string
		quoted := strings.HasPrefix(rest, `"`)
		if quoted {
			var closed bool
			tag, rest, closed = strings.Cut(rest[1:], `"`)
			if !closed {
				return t, errETag(name)
			}
		} else if end := strings.IndexAny(rest, ", \t"); end >= 0 {
			tag, rest = rest[:end], rest[end:]
		} else {
			tag, rest = rest, ""
		}
		n, parseErr := strconv.ParseInt(tag, 10, 64)
		switch {
		case parseErr != nil && !quoted:
			return t, errETag(name)
		case strconv.FormatInt(n, 10) != tag: // ETags are compared as text, so "02" is not "2"
		case !weak || name != "If-Match": // If-Match requires strong ETags
			t.revisions = append(t.revisions, kv.Revision(n))
		}
		rest = strings.TrimLeft(rest, " \t")
		if rest != "" && rest[0] != ',' {
			return t, errETag(name)
		}
		rest = strings.TrimLeft(rest, ", \t")
	}
	return t, nil
}

func errETag(name string) error {
	return kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "invalid header %s; nothing was done", name),
		"write the ETag of a response, as in "+name+`: "17", or *`)
}

func (t *etags) contains(rev kv.Revision) bool { return t.any || slices.Contains(t.revisions, rev) }

// allow reports whether the conditions are true for the current state of a key; nil means that the
// key does not exist.
func (c *conditions) allow(k *kv.KeyValue) bool {
	if k == nil {
		return !c.ifMatch.set
	}
	return (!c.ifMatch.set || c.ifMatch.contains(k.ModRevision)) && !c.ifNoneMatch.contains(k.ModRevision)
}

// compares converts the HTTP preconditions to the comparisons of one transaction. It returns false
// if that is impossible.
func (c *conditions) compares(key []byte) (out []kv.Compare, single bool) {
	mod := func(relation kv.Relation, rev kv.Revision) {
		out = append(out, kv.Compare{Key: key, Target: kv.CompareMod, Relation: relation, Number: int64(rev)})
	}
	switch m := &c.ifMatch; {
	case !m.set:
	case m.any:
		mod(kv.Greater, 0)
	case len(m.revisions) > 1:
		// Matching any of several revisions needs an OR, which transactions do not have.
		return nil, false
	case len(m.revisions) == 0 || m.revisions[0] <= 0: // no key has this ETag
		mod(kv.Less, 0)
	default:
		mod(kv.Equal, m.revisions[0])
	}
	if c.ifNoneMatch.any {
		mod(kv.Equal, 0)
	}
	for _, rev := range c.ifNoneMatch.revisions {
		if rev > 0 { // the revision of a missing key is 0
			mod(kv.NotEqual, rev)
		}
	}
	return out, true
}

// write executes op, a change of one key, if the conditions are true. Otherwise it returns
// [wire.ErrConditionFailed].
func (c *conditions) write(w http.ResponseWriter, r *httpapi.Request, op kv.Op) (kv.TxnResult, error) {
	t := kv.Txn{Success: []kv.Op{op}}
	if !c.ifMatch.set && !c.ifNoneMatch.set {
		return r.Store.Txn(r.Context(), t)
	}
	read := kv.Range{Key: op.Key, KeysOnly: true}
	t.Failure = []kv.Op{{Kind: kv.OpRange, Range: &read}}
	var single bool
	t.Compare, single = c.compares(op.Key)
	if single {
		res, err := r.Store.Txn(r.Context(), t)
		if err == nil && !res.Succeeded {
			err = conditionFailed(w, op.Key, firstKey(res.Ops[0].Range))
		}
		return res, err
	}
	return c.update(w, r, read, op, func(*kv.Op, *kv.KeyValue, clusterclock.Reading) error { return nil })
}

// update does a read-modify-write of one key, if the request's preconditions hold. prepare
// completes a copy of the requested operation from the key's current state. After a conflict with
// another client, update starts again with a new copy.
func (c *conditions) update(
	w http.ResponseWriter, r *httpapi.Request, read kv.Range, requested kv.Op,
	prepare func(*kv.Op, *kv.KeyValue, clusterclock.Reading) error,
) (kv.TxnResult, error) {
	sent := time.Now()
	now, err := r.Store.Range(r.Context(), read)
	for err == nil {
		op := requested
		k := firstKey(&now)
		if !c.allow(k) {
			return storedResult(r, op, conditionFailed(w, op.Key, k))
		}
		if err := prepare(&op, k, clusterclock.Reading{Cluster: now.Time, Local: sent}); err != nil {
			return storedResult(r, op, err)
		}
		t := kv.Txn{Compare: unchanged(op.Key, k), Success: []kv.Op{op}, Failure: []kv.Op{{Kind: kv.OpRange, Range: &read}}}
		if r.Seed() != nil {
			// Turn a failed comparison into an error, by writing with a lease that does not exist.
			// Otherwise the store would save the failed result under the request ID, and return it
			// for every retry. Errors are not saved.
			t.Failure = []kv.Op{{Kind: kv.OpPut, Key: op.Key, Lease: missingLease()}}
		}
		sent = time.Now()
		res, failed := r.Store.Txn(r.Context(), t)
		switch {
		case errors.Is(failed, kv.ErrLeaseNotFound):
			sent = time.Now()
			if now, err = r.Store.Range(r.Context(), read); err == nil && op.Lease != 0 && modRevision(firstKey(&now)) == modRevision(k) {
				err = failed // no conflict: the lease of op is missing
			}
		case failed != nil || res.Succeeded:
			return res, failed
		default:
			now = *res.Ops[0].Range
			now.Header = res.Header
		}
	}
	return kv.TxnResult{}, err
}

// missingLease returns the ID of a lease that does not exist. The ID is random, so that no client
// can predict it and grant the lease.
func missingLease() kv.LeaseID { return kv.LeaseID(rand.Int64() | 1) }

// storedResult is called before a write is rejected. If the request is a retry of a write that has
// already succeeded, it returns the saved result of that write. Otherwise it returns the given
// error.
func storedResult(r *httpapi.Request, op kv.Op, refusal error) (kv.TxnResult, error) {
	if r.Seed() == nil || kv.CodeOf(refusal) != kv.FailedPrecondition {
		return kv.TxnResult{}, refusal
	}
	res, err := r.Store.Txn(r.Context(), httpapi.Never(op))
	if err == nil && !res.Succeeded {
		err = refusal
	}
	return res, err
}

func modRevision(k *kv.KeyValue) kv.Revision {
	if k == nil {
		return 0
	}
	return k.ModRevision
}

func unchanged(key []byte, k *kv.KeyValue) []kv.Compare {
	return []kv.Compare{{Key: key, Target: kv.CompareMod, Relation: kv.Equal, Number: int64(modRevision(k))}}
}

func firstKey(res *kv.RangeResult) *kv.KeyValue {
	if len(res.KVs) == 0 {
		return nil
	}
	return &res.KVs[0]
}

// conditionFailed returns the error for a failed HTTP precondition, such as If-Match. k is the
// key's current state, or nil if the key does not exist. For an existing key, it also sets the
// response header ETag.
func conditionFailed(w http.ResponseWriter, key []byte, k *kv.KeyValue) error {
	if k == nil {
		return kv.WithNextStep(fmt.Errorf("%w, because the key %s does not exist; nothing was done", wire.ErrConditionFailed, shown(key)),
			"remove the header If-Match to create the key")
	}
	w.Header()["Etag"] = []string{etag(k.ModRevision)}
	return kv.WithNextStep(
		fmt.Errorf("%w, because the key %s exists at revision %d; nothing was done", wire.ErrConditionFailed, shown(key), k.ModRevision),
		"read the key again, and send its ETag in the header If-Match")
}
