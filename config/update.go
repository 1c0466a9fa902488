package config

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/keys/clusterclock"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// Update changes the JSON value of a key. It calls the function change with the current value, and
// writes the result if no other client has changed the key in the meantime. Otherwise it starts
// again, so it can call change several times. If the key does not exist, change receives the zero
// value, and Update creates the key.
//
// Update retains fields of a JSON object that T does not have, and also the lease and the expiry
// time of the key; see [kv.Op.Expires]. It refuses to change a list whose elements have such
// fields. If change returns an error, Update writes nothing and returns this error. Update also
// writes nothing if change does not modify the value. It returns the revision of the key.
func Update[T any](ctx context.Context, s kv.KV, key string, change func(*T) error) (kv.Revision, error) {
	pause := retry.Backoff{First: time.Millisecond, Max: 100 * time.Millisecond}
	for {
		sent := time.Now()
		res, err := s.Range(ctx, kv.Range{Key: []byte(key)})
		if err != nil {
			return 0, err
		}
		var current kv.KeyValue
		if len(res.KVs) > 0 {
			current = res.KVs[0]
		}
		value, err := changed(key, &current, change)
		if err != nil || value == nil {
			return current.ModRevision, err
		}
		put := kv.Op{Kind: kv.OpPut, Key: []byte(key), Value: value, IgnoreLease: current.Lease != 0}
		clusterclock.Reading{Cluster: res.Time, Local: sent}.SetExpiry(&put, current.Expires)
		done, err := s.Txn(ctx, kv.Txn{
			Compare: []kv.Compare{{Key: []byte(key), Target: kv.CompareMod, Number: int64(current.ModRevision)}},
			Success: []kv.Op{put},
		})
		if err != nil || done.Succeeded {
			return done.Revision, err
		}
		if !pause.Wait(ctx) { // another client has changed the key
			return 0, context.Cause(ctx)
		}
	}
}

// changed decodes the JSON value of a key, lets the callback modify it, and returns the new JSON.
// It returns nil if the key exists and the callback has modified nothing.
func changed[T any](key string, current *kv.KeyValue, change func(*T) error) ([]byte, error) {
	exists := current.ModRevision != 0
	var value T
	if exists {
		if err := decodeJSON(key, current.Value, &value); err != nil {
			return nil, err
		}
	}
	before, err := json.Marshal(value)
	if err != nil {
		return nil, err
	}
	if err := change(&value); err != nil {
		return nil, err
	}
	after, err := json.Marshal(value)
	if err != nil || !exists {
		return after, err
	}
	if bytes.Equal(before, after) {
		return nil, nil
	}
	stored := withoutMark(current.Value)
	updated := merge(stored, before, after)
	var original T // the callback has changed value
	if err := decodeJSON(key, stored, &original); err != nil {
		return nil, err
	}
	if err := checkLists(reflect.ValueOf(&original), stored, updated); err != nil {
		return nil, invalidValue(key, reflect.TypeFor[T](), err)
	}
	return updated, nil
}

// merge applies an edit to a stored JSON value. The last two arguments are the application's Go
// value before and after the edit, as JSON. Stored fields that the Go type lacks remain unchanged.
func merge(stored, before, after json.RawMessage) json.RawMessage {
	if bytes.Equal(before, after) {
		return stored
	}
	fields, err1 := objectOf(stored)
	old, err2 := objectOf(before)
	changes, err3 := objectOf(after)
	if errors.Join(err1, err2, err3) != nil {
		return after
	}
	for name := range old { // the order does not matter
		if _, remains := changes[name]; !remains {
			delete(fields, storedName(fields, old, name))
		}
	}
	for name, value := range changes { // the order does not matter
		was, existed := old[name]
		name = storedName(fields, old, name)
		switch existing, exists := fields[name]; {
		case existed && exists:
			fields[name] = merge(existing, was, value)
		case !bytes.Equal(was, value):
			fields[name] = value
		}
	}
	out, err := json.Marshal(fields)
	if err != nil {
		return after
	}
	return out
}

// storedName returns how a stored JSON object spells the name of a struct field, for example "port"
// for "Port". The first map is the stored object, and the second holds the struct's fields.
func storedName(fields, old map[string]json.RawMessage, name string) string {
	found, exists := name, fields[name] != nil
	for other := range fields { // the order does not matter
		// Match names case-insensitively, like package json. Skip a name that belongs to another
		// struct field.
		if _, own := old[other]; other != name && !own && strings.EqualFold(other, name) && (!exists || other > found) {
			// If the stored object spells the name in several ways, such as "Port" and "port", use
			// the spelling that sorts last.
			found, exists = other, true
		}
	}
	return found
}

var errNoObject = errors.New("not a JSON object")

func objectOf(data []byte) (fields map[string]json.RawMessage, err error) {
	err = json.Unmarshal(data, &fields)
	if err == nil && fields == nil {
		err = errNoObject // the JSON value is null
	}
	return fields, err
}
