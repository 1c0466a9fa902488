package keysapi

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/text/deepjson"
	"github.com/concord-kv/concord/kv"
)

// These header values are shared, to avoid allocations for each response.
var (
	textType   = []string{"text/plain; charset=utf-8"}
	jsonType   = []string{"application/json"}
	binaryType = []string{"application/octet-stream"}
	noSniff    = []string{"nosniff"}
	noStore    = []string{"no-store"}
)

func (a *api) get(w http.ResponseWriter, r *httpapi.Request) error {
	key, err := keyOf(r)
	if err != nil {
		return err
	}
	rev, level, err := a.readParams(r.Context(), &r.Params)
	if err != nil {
		return err
	}
	conditions, err := conditionsOf(r)
	if err != nil {
		return err
	}
	res, err := r.Store.Range(r.Context(), kv.Range{Key: key, Revision: rev, Level: level, NoCount: true})
	if err != nil {
		return err
	}
	// A missing key is reported as "not found" even if the request has preconditions (RFC 9110,
	// section 13.2.1).
	if len(res.KVs) == 0 {
		return notFound(key)
	}
	k := &res.KVs[0]
	if conditions.ifMatch.set && !conditions.ifMatch.contains(k.ModRevision) {
		return conditionFailed(w, key, k)
	}
	h := w.Header()
	h["Etag"] = []string{etag(k.ModRevision)}
	// The raw value and its JSON form have the same ETag, so a cache that revalidates one of them
	// could return the other. Therefore caches must not store either.
	h["Cache-Control"] = noStore
	h["Vary"] = append(h["Vary"], "Accept")
	if conditions.ifNoneMatch.contains(k.ModRevision) {
		w.WriteHeader(http.StatusNotModified)
		return nil
	}
	asJSON := httpapi.Accepts(r.Header, "application/json")
	if asJSON && len(k.Value) > httpapi.PartBytes {
		send := httpapi.JSONParts(w)
		out := sendFields(send, []byte{'{'}, k, res.Time, true)
		send(appendRevision(appendExpires(out, k), res.Revision))
		return nil
	}
	body := k.Value
	if asJSON {
		h["Content-Type"] = jsonType
		body = appendFields([]byte{'{'}, k, res.Time, true)
		body = appendRevision(appendExpires(body, k), res.Revision)
	} else {
		h["Content-Type"] = contentType(k.Value)
		h["X-Content-Type-Options"] = noSniff
	}
	h["Content-Length"] = []string{strconv.Itoa(len(body))}
	_, _ = w.Write(body) // the client may have closed the connection
	return nil
}

// appendExpires appends the expiry time of k, if it has one.
func appendExpires(out []byte, k *kv.KeyValue) []byte {
	if k.Expires == 0 {
		return out
	}
	return appendNumber(out, "expires", int64(k.Expires))
}

func notFound(key []byte) error {
	return fmt.Errorf("%w: %s", kv.ErrKeyNotFound, shown(key))
}

// shown returns a key for an error message.
func shown(key []byte) string {
	const most = 200
	if len(key) > most {
		return strconv.Quote(string(key[:most])) + "…"
	}
	return strconv.Quote(string(key))
}

// contentType returns the media type of a value. JSON objects and arrays get the JSON type, other
// valid UTF-8 is text, and everything else is binary. The type is never HTML, so that a browser
// does not execute scripts in a value.
func contentType(value []byte) []string {
	opensBracket := len(value) > 0 && (value[0] == '{' || value[0] == '[')
	switch {
	case opensBracket && deepjson.Valid(value):
		return jsonType
	case utf8.Valid(value):
		return textType
	}
	return binaryType
}

func (a *api) put(w http.ResponseWriter, r *httpapi.Request) error {
	key, err := keyOf(r)
	if err != nil {
		return err
	}
	op, err := putOp(r, key)
	if err != nil {
		return err
	}
	conditions, err := conditionsOf(r)
	if err != nil {
		return err
	}
	if op.Value, err = readValue(r); err != nil {
		return err
	}
	res, err := conditions.write(w, r, op)
	if err != nil {
		return err
	}
	created := conditions.ifNoneMatch.any || !conditions.ifMatch.set && a.createdAt(key, res.Revision)
	writeRevision(w, created, res.Revision)
	return nil
}

func readValue(r *httpapi.Request) ([]byte, error) {
	if kind, _, _ := strings.Cut(r.Header.Get("Content-Type"), ";"); !strings.EqualFold(strings.TrimSpace(kind), wire.ValueType) {
		return r.ReadBody()
	}
	var v wire.Value
	if err := r.ReadJSON(&v); err != nil {
		return nil, err
	}
	return wire.RequiredBytes("value", v.Value, v.ValueBase64)
}

// createdAt tells a create from an update: it reports whether the write at revision rev has created
// the key. It returns false if rev is compacted.
func (a *api) createdAt(key []byte, rev kv.Revision) bool {
	// Use a.Store, which checks no permissions. The client may be allowed to write the key but not
	// to read it.
	res, err := a.Store.Range(context.Background(), kv.Range{Key: key, Revision: rev, Level: kv.Eventual, KeysOnly: true, NoCount: true})
	return err == nil && len(res.KVs) == 1 && res.KVs[0].CreateRevision == rev
}

func putOp(r *httpapi.Request, key []byte) (op kv.Op, err error) {
	op = kv.Op{Kind: kv.OpPut, Key: key, TTL: r.Params.Duration("ttl"), Expires: kv.Time(r.Params.Positive("expires"))}
	if op.Expires != 0 {
		r.Params.Require("ttl", "30s")
	}
	if text := r.Params.Text("lease"); text != "" {
		if op.Lease, err = parseLease(text); err != nil {
			return op, err
		}
	}
	return op, r.Params.Err()
}

func parseLease(text string) (kv.LeaseID, error) {
	id, err := strconv.ParseInt(text, 16, 64)
	if err != nil || id <= 0 {
		return 0, kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "invalid lease ID; nothing was done"),
			"write the ID in hexadecimal, as 'concord lease ls' prints it")
	}
	return kv.LeaseID(id), nil
}

// writeRevision responds to a write of one key by sending the revision rev. The HTTP status is 201
// if the key was created, and otherwise 200 (RFC 9110, section 9.3.4).
func writeRevision(w http.ResponseWriter, created bool, rev kv.Revision) {
	status := http.StatusOK
	if created {
		status = http.StatusCreated
	}
	w.Header()["Etag"] = []string{etag(rev)}
	body := strconv.AppendInt(make([]byte, 0, 40), int64(rev), 10)
	httpapi.WriteJSONText(w, status, append(append([]byte(`{"revision":`), body...), '}', '\n'))
}

// delete deletes one key.
func (a *api) delete(w http.ResponseWriter, r *httpapi.Request) error {
	key, err := keyOf(r)
	if err != nil {
		return err
	}
	conditions, err := conditionsOf(r)
	if err != nil {
		return err
	}
	res, err := conditions.write(w, r, kv.Op{Kind: kv.OpDelete, Key: key})
	if err != nil {
		return err
	}
	if res.Ops[0].Deleted == 0 {
		return notFound(key)
	}
	writeDeleted(w, &res)
	return nil
}

func (a *api) deleteOrClear(w http.ResponseWriter, r *httpapi.Request) error {
	if !r.Params.Has("prefix") {
		if r.Params.Has("listed-at") {
			return kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "the parameter \"listed-at\" needs \"prefix\"; nothing was done"),
				"for one key, use the header If-Match")
		}
		return a.delete(w, r)
	}
	prefix, listedAt := []byte(r.Params.TextOrEmpty("prefix")), r.Params.Number("listed-at")
	switch err := r.Params.Err(); {
	case err != nil:
		return err
	case r.Params.Has("key"):
		return errKeyAndPrefix()
	case len(prefix) == 0:
		return errEmptyPrefix()
	}
	if err := r.RejectConditions(); err != nil {
		return err
	}
	end := kv.Prefix(prefix)
	t := kv.Txn{Success: []kv.Op{{Kind: kv.OpDelete, Key: prefix, End: end}}}
	if r.Params.Has("listed-at") {
		next := min(listedAt, math.MaxInt64-1) + 1
		t.Compare = []kv.Compare{{Key: prefix, End: end, Target: kv.CompareCreate, Relation: kv.Less, Number: next}}
	}
	res, err := r.Store.Txn(r.Context(), t)
	if err != nil {
		return err
	}
	if !res.Succeeded {
		err := fmt.Errorf("%w, because a key was created after revision %d; nothing was deleted", wire.ErrConditionFailed, listedAt)
		return kv.WithNextStep(err, "list the keys again, and send the revision of that list")
	}
	writeDeleted(w, &res)
	return nil
}

func writeDeleted(w http.ResponseWriter, res *kv.TxnResult) {
	body := strconv.AppendInt([]byte(`{"deleted":`), res.Ops[0].Deleted, 10)
	httpapi.WriteJSONText(w, http.StatusOK, appendRevision(body, res.Revision))
}

func errKeyAndPrefix() error {
	return kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "the parameters \"key\" and \"prefix\" cannot be combined; nothing was done"),
		"set one of them")
}

// errEmptyPrefix returns the error for a request to delete an empty prefix. Such a request is often
// a mistake, caused by a shell variable that is not set.
func errEmptyPrefix() error {
	return kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "an empty prefix matches all keys; nothing was deleted"),
		"check that the variable in the request is set; to delete all keys, use 'concord del --all'")
}
