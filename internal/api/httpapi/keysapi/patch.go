package keysapi

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/keys/clusterclock"
	"github.com/concord-kv/concord/internal/text/deepjson"
	"github.com/concord-kv/concord/internal/text/strictjson"
	"github.com/concord-kv/concord/kv"
)

const (
	// maxPatch is the maximum size of a patch in bytes. maxDepth is the maximum nesting depth of
	// its objects. The depth is limited because the merge parses a nested object again at each
	// level.
	maxPatch = 1 << 20
	maxDepth = 100
)

// patch merges the request body, a JSON merge patch (RFC 7396), into the value of a key. If another
// client changes the key at the same time, patch merges again, so that no change is lost.
func (a *api) patch(w http.ResponseWriter, r *httpapi.Request) error {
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
	change, err := readPatch(w, r)
	if err != nil {
		return err
	}
	merge := func(attempt *kv.Op, k *kv.KeyValue, clock clusterclock.Reading) error {
		if err := r.Store.Reserve(mergeMemory(k, change)); err != nil {
			return err
		}
		return merged(attempt, &r.Params, k, clock, change)
	}
	var res kv.TxnResult
	err = r.Store.Collect(func() (err error) {
		res, err = conditions.update(w, r, kv.Range{Key: key}, op, merge)
		return err
	})
	if err == nil {
		writeRevision(w, a.createdAt(key, res.Revision), res.Revision)
	}
	return err
}

const mergePatchType = "application/merge-patch+json"

func readPatch(w http.ResponseWriter, r *httpapi.Request) ([]byte, error) {
	kind, _, _ := strings.Cut(r.Header.Get("Content-Type"), ";")
	switch strings.ToLower(strings.TrimSpace(kind)) {
	case "", mergePatchType, "application/json", "text/plain", "application/x-www-form-urlencoded":
		// The last type is curl's default.
	default:
		return nil, refusePatch(w, fmt.Sprintf("PATCH with the type %.80q", kind))
	}
	change, err := r.ReadBody()
	if err != nil {
		return nil, err
	}
	if change, err = httpapi.JSONText(change); err != nil {
		return nil, kv.WithNextStep(fmt.Errorf("%w; nothing was done", err), `send the fields to change, as in {"port": 8080, "old": null}`)
	}
	// By RFC 7396, anything else replaces the whole value. But it is probably a JSON Patch.
	if !isObject(change) {
		return nil, refusePatch(w, "the patch is not a JSON object")
	}
	return change, nil
}

func refusePatch(w http.ResponseWriter, reason string) error {
	w.Header().Set("Accept-Patch", mergePatchType) // RFC 5789, section 2.2
	return kv.WithNextStep(fmt.Errorf("%w: %s; nothing was done", wire.ErrUnsupportedMedia, reason),
		"send a JSON merge patch (RFC 7396) with Content-Type: "+mergePatchType+", or replace the value with PUT")
}

// isObject reports whether valid JSON is an object.
func isObject(text []byte) bool { return bytes.HasPrefix(bytes.TrimSpace(text), []byte("{")) }

// mergeMemory estimates the bytes needed to merge a JSON patch into the value of k, which may be
// nil. The estimate includes an overhead per JSON field.
func mergeMemory(k *kv.KeyValue, change []byte) int64 {
	size := func(text []byte) int64 { return 2*int64(len(text)) + 96*int64(bytes.Count(text, []byte{':'})) }
	if k == nil {
		return size(change)
	}
	return size(change) + size(k.Value)
}

// merged applies a JSON merge patch to the key's current value, and stores the result in op.Value.
func merged(op *kv.Op, p *httpapi.Params, k *kv.KeyValue, clock clusterclock.Reading, change []byte) (err error) {
	var old []byte
	if k != nil {
		old = bytes.TrimPrefix(k.Value, []byte("\uFEFF"))
		if !deepjson.Valid(old) || !isObject(old) {
			return kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "the value of the key %s is not a JSON object; nothing was done", shown(k.Key)),
				"replace the value with PUT")
		}
		if !p.Has("ttl") && !p.Has("lease") {
			op.Lease = k.Lease
			clock.SetExpiry(op, k.Expires)
		}
	}
	op.Value, err = mergeJSON(old, change, 0)
	return err
}

// mergeJSON applies a JSON merge patch (RFC 7396, section 2) to target. An empty target stands for
// a missing value. Fields that the patch does not change keep their exact text and their order.
func mergeJSON(target, patch []byte, depth int) ([]byte, error) {
	if patch[0] != '{' {
		return patch, nil
	}
	if depth >= maxDepth {
		return nil, kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "the patch has more than %d nested objects; nothing was done", maxDepth),
			"replace the value with PUT")
	}
	object, err := parseObject(target)
	if err != nil {
		return nil, err
	}
	changes, err := parseObject(patch)
	if err != nil {
		return nil, err
	}
	for _, name := range changes.names {
		change := changes.values[name]
		if string(change) == "null" {
			delete(object.values, name)
			continue
		}
		if change, err = mergeJSON(object.values[name], change, depth+1); err != nil {
			return nil, err
		}
		object.set(name, change)
	}
	return object.encode(), nil
}

// jsonObject is a JSON object that retains the order of its fields. names lists the field names in
// that order. It can also contain the names of deleted fields, which are missing from values.
type jsonObject struct {
	names  []string
	values map[string]json.RawMessage
}

func (o *jsonObject) set(name string, value json.RawMessage) {
	if _, exists := o.values[name]; !exists {
		o.names = append(o.names, name)
	}
	o.values[name] = value
}

// parseObject parses a valid JSON value. If the value is not an object, the result is empty. If the
// object contains a name twice, the last value counts.
func parseObject(value []byte) (jsonObject, error) {
	o := jsonObject{values: map[string]json.RawMessage{}}
	r := strictjson.NewReader(value)
	if r.Peek() != '{' {
		return o, nil
	}
	err := r.Each(func(name string) error {
		field, err := r.Raw()
		o.set(name, field)
		return err
	})
	if errors.As(err, new(*strictjson.StringError)) {
		err = kv.Errorf(kv.FailedPrecondition, "the merge would change a name in the value that is not valid Unicode; nothing was done")
		return o, kv.WithNextStep(err, "replace the value with PUT")
	}
	return o, err
}

func (o *jsonObject) encode() []byte {
	out := []byte{'{'}
	for _, name := range o.names {
		value, exists := o.values[name]
		if !exists {
			continue
		}
		if len(out) > 1 {
			out = append(out, ',')
		}
		out = append(append(httpapi.AppendString(out, []byte(name)), ':'), value...)
	}
	return append(out, '}')
}
