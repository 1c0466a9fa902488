package keysapi

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/text/deepjson"
	"github.com/concord-kv/concord/internal/text/duration"
	"github.com/concord-kv/concord/internal/text/strictjson"
	"github.com/concord-kv/concord/kv"
)

// txn executes several operations at one revision, if all conditions are true.
func (a *api) txn(w http.ResponseWriter, r *httpapi.Request, request *wire.Transaction) error {
	t, err := toTxn(request)
	if err != nil {
		return err
	}
	res, err := r.Store.Txn(r.Context(), t)
	if err != nil {
		return err
	}
	if !res.Succeeded && len(request.Else) == 0 {
		return txnFailure(request, &res)
	}
	ops := t.Success
	if !res.Succeeded {
		ops = t.Failure
	}
	send := httpapi.JSONParts(w)
	out := append(strconv.AppendBool([]byte(`{"succeeded":`), res.Succeeded), `,"results":[`...)
	for i := range res.Ops {
		if i > 0 {
			out = append(out, ',')
		}
		out = appendResult(send, out, &res.Ops[i], &ops[i], res.Time)
	}
	send(appendRevision(append(out, ']'), res.Revision))
	return nil
}

func appendResult(send httpapi.Parts, out []byte, res *kv.OpResult, op *kv.Op, now kv.Time) []byte {
	switch res.Kind {
	case kv.OpDelete:
		return append(strconv.AppendInt(append(out, `{"deleted":`...), res.Deleted, 10), '}')
	case kv.OpRange:
		out = append(out, `{"keys":[`...)
		for i := range res.Range.KVs {
			if i > 0 {
				out = append(out, ',')
			}
			out = sendKey(send, out, &res.Range.KVs[i], now, !op.Range.KeysOnly)
		}
		return append(out, ']', '}')
	}
	return append(out, '{', '}')
}

// toTxn converts the JSON form of a transaction to a [kv.Txn].
func toTxn(t *wire.Transaction) (out kv.Txn, err error) {
	if len(t.Then) == 0 && len(t.Else) == 0 {
		return out, kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "the transaction has no operations"),
			`add the field "then", as in "then": [{"put": "a", "value": "1"}]`)
	}
	for i := range t.If {
		if out.Compare, err = appendCompares(out.Compare, &t.If[i]); err != nil {
			return out, fmt.Errorf("condition %d in the field \"if\": %w; nothing was done", i+1, err)
		}
	}
	for i := range t.Then {
		op, err := toOp(&t.Then[i])
		if err != nil {
			return out, fmt.Errorf("operation %d in the field \"then\": %w; nothing was done", i+1, err)
		}
		out.Success = append(out.Success, op)
	}
	for i := range t.Else {
		op, err := toOp(&t.Else[i])
		if err != nil {
			return out, fmt.Errorf("operation %d in the field \"else\": %w; nothing was done", i+1, err)
		}
		out.Failure = append(out.Failure, op)
	}
	// If the transaction fails, read the compared keys, so that the error can say which condition
	// is false.
	if len(t.Else) == 0 {
		for i := range t.If {
			key, _ := conditionKey(&t.If[i]) // appendCompares has checked it
			read := &kv.Range{Key: key, KeysOnly: t.If[i].Value == nil && t.If[i].ValueBase64 == nil}
			out.Failure = append(out.Failure, kv.Op{Kind: kv.OpRange, Range: read})
		}
	}
	return out, nil
}

// txnFailure returns the error for a transaction whose conditions are false.
func txnFailure(t *wire.Transaction, res *kv.TxnResult) error {
	for i := range res.Ops {
		key, _ := conditionKey(&t.If[i])
		k := firstKey(res.Ops[i].Range)
		if holds(&t.If[i], k) {
			continue
		}
		state := "does not exist"
		if k != nil {
			state = fmt.Sprintf("exists at revision %d", k.ModRevision)
		}
		return kv.WithNextStep(
			fmt.Errorf("%w: the key %[3]s of condition %[2]d %[4]s; nothing was done", wire.ErrConditionFailed, i+1, shown(key), state),
			"read the keys again, or add operations in the field else")
	}
	return wire.ErrConditionFailed
}

func conditionKey(c *wire.Condition) ([]byte, error) {
	key, err := wire.BytesOf("key", c.Key, c.KeyBase64)
	if err == nil && len(key) == 0 {
		err = kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "the key is missing"), `add the field "key"`)
	}
	return key, err
}

func appendCompares(out []kv.Compare, c *wire.Condition) ([]kv.Compare, error) {
	key, err := conditionKey(c)
	if err != nil {
		return nil, err
	}
	before := len(out)
	if c.Exists != nil {
		relation := kv.Equal
		if *c.Exists {
			relation = kv.Greater
		}
		out = append(out, kv.Compare{Key: key, Target: kv.CompareVersion, Relation: relation})
	}
	for _, n := range []struct {
		target kv.CompareTarget
		want   *int64
	}{{kv.CompareMod, c.ModRevision}, {kv.CompareCreate, c.CreateRevision}, {kv.CompareVersion, c.Version}} {
		if n.want != nil {
			out = append(out, kv.Compare{Key: key, Target: n.target, Relation: kv.Equal, Number: *n.want})
		}
	}
	if c.Value != nil || c.ValueBase64 != nil {
		value, err := valueOf(c.Value, c.ValueBase64)
		if err != nil {
			return nil, err
		}
		out = append(out, kv.Compare{Key: key, Target: kv.CompareValue, Relation: kv.Equal, Value: value})
	}
	if len(out) == before {
		return nil, kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "the condition has a key but no comparison"),
			"add exists, value, mod_revision, create_revision or version")
	}
	return out, nil
}

// holds reports whether the condition is true for the current state of its key; nil means that the
// key does not exist.
func holds(c *wire.Condition, k *kv.KeyValue) bool {
	exists := k != nil
	if !exists {
		k = new(kv.KeyValue)
	}
	equal := func(want *int64, is int64) bool { return want == nil || *want == is }
	value, _ := valueOf(c.Value, c.ValueBase64)
	return (c.Exists == nil || *c.Exists == exists) && equal(c.ModRevision, int64(k.ModRevision)) &&
		equal(c.CreateRevision, int64(k.CreateRevision)) && equal(c.Version, k.Version) &&
		(value == nil || exists && string(value) == string(k.Value))
}

// valueOf returns the value that a request specifies in the JSON field "value" or "value_base64".
// If "value" is a JSON string, the result is the content of the string. If it has another JSON
// type, the result is its JSON encoding.
func valueOf(text json.RawMessage, encoded *string) ([]byte, error) {
	switch {
	case encoded != nil && *encoded != "" && len(text) > 0:
		return wire.BytesOf("value", new(string), *encoded) // the error for two values
	case encoded != nil && len(text) == 0:
		value, err := wire.BytesOf("value", nil, *encoded)
		if value == nil {
			value = []byte{}
		}
		return value, err
	case len(text) == 0 || text[0] != '"':
		return text, nil
	}
	s, err := strictjson.NewReader(text).Text()
	return []byte(s), err
}

func toOp(o *wire.Operation) (op kv.Op, err error) {
	chosen := 0
	for _, f := range []struct {
		name    string
		text    *string
		encoded string
		kind    kv.OpKind
		prefix  bool
	}{
		{"put", o.Put, o.PutBase64, kv.OpPut, false},
		{"get", o.Get, o.GetBase64, kv.OpRange, false},
		{"get_prefix", o.GetPrefix, o.GetPrefixBase64, kv.OpRange, true},
		{"delete", o.Delete, o.DeleteBase64, kv.OpDelete, false},
		{"delete_prefix", o.DeletePrefix, o.DeletePrefixBase64, kv.OpDelete, true},
	} {
		if f.text == nil && f.encoded == "" {
			continue
		}
		chosen++
		op.Kind = f.kind
		if op.Key, err = wire.BytesOf(f.name, f.text, f.encoded); err != nil {
			return op, err
		}
		if len(op.Key) == 0 {
			return op, kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "the field %s is empty", f.name),
				"check that the variable in the request is set")
		}
		if f.prefix {
			op.End = kv.Prefix(op.Key)
		}
	}
	if chosen != 1 {
		return op, kv.WithNextStep(
			kv.Errorf(kv.InvalidArgument, "the operation needs one of the fields put, get, get_prefix, delete and delete_prefix"),
			`write one operation per object, as in {"put": "a", "value": "1"}`)
	}
	if op.Kind != kv.OpPut {
		if o.Value != nil || o.ValueBase64 != nil || ttlText(o) != "" || o.Lease != "" {
			return op, kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "the fields value, ttl and lease are only for put"), "remove them")
		}
		if op.Kind == kv.OpRange {
			op.Range, op.Key, op.End = &kv.Range{Key: op.Key, End: op.End}, nil, nil
		}
		return op, nil
	}
	return op, setPut(&op, o)
}

// ttlText returns the TTL of the operation as text. The JSON request may give the TTL as a string
// or as a number.
func ttlText(o *wire.Operation) (text string) {
	if deepjson.Unmarshal(o.TTL, &text) != nil {
		return string(o.TTL)
	}
	return text
}

// setPut sets the value and the lifetime of a put.
func setPut(op *kv.Op, o *wire.Operation) (err error) {
	if op.Value, err = valueOf(o.Value, o.ValueBase64); err != nil {
		return err
	}
	if op.Value == nil {
		return kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "the put operation has no value"), `add the field "value"; it can be empty`)
	}
	if ttl := ttlText(o); ttl != "" {
		if op.TTL, err = duration.ParseOrSeconds(ttl); err != nil || op.TTL < time.Millisecond {
			return kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "invalid ttl %q", ttl), `write a number with a unit, as in "ttl": "30s"`)
		}
	}
	if o.Lease != "" {
		op.Lease, err = parseLease(o.Lease)
	}
	return err
}
