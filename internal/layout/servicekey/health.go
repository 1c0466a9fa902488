package servicekey

import (
	"bytes"
	"encoding/json"
	"slices"

	"github.com/concord-kv/concord/internal/text/deepjson"
	"github.com/concord-kv/concord/kv"
)

// HealthValue is the health state of a service instance, stored as JSON in a [Health] key.
type HealthValue struct {
	State  string `json:"state"`
	Reason string `json:"reason,omitempty"`
	// Since is the time at which the check began to fail, in Unix milliseconds, or 0.
	Since int64 `json:"since,omitempty"`

	// Disabled is true if the service instance is disabled for maintenance. Clients of Concord's
	// first release ignore this field, so such a value also has the State "down". It is stored
	// without a lease.
	Disabled bool `json:"disabled,omitempty"`
	// CheckState holds the result of the health check while the service instance is disabled. It is
	// empty if the instance has no health check.
	CheckState  string `json:"check_state,omitempty"`
	CheckReason string `json:"check_reason,omitempty"`
}

// ParseHealth decodes the value of a [Health] key. The result is the zero value if the JSON is
// invalid.
func ParseHealth(value []byte) (h HealthValue) {
	if deepjson.Unmarshal(value, &h) != nil {
		return HealthValue{}
	}
	return h
}

// Value returns the value of the key.
func (h HealthValue) Value() []byte {
	value, _ := json.Marshal(h) // never fails for this type
	return value
}

// Enabled returns the health that the service instance would have if it were not disabled. This is
// the result of its health check, or the zero value if it has no check.
func (h HealthValue) Enabled() HealthValue {
	if h.Disabled {
		return HealthValue{State: h.CheckState, Reason: h.CheckReason, Since: h.Since}
	}
	return h
}

// During returns a copy of h that marks the service instance as down for maintenance. The real
// result of the health check moves to CheckState and CheckReason.
func (h HealthValue) During(m MaintenanceValue) HealthValue {
	h = h.Enabled()
	return HealthValue{State: "down", Reason: m.Explanation(), Since: h.Since, Disabled: true, CheckState: h.State, CheckReason: h.Reason}
}

// MaxReason is the maximum size in bytes of the reason for which an instance is disabled.
const MaxReason = 500

// MaintenanceValue says why a service instance is disabled. It is stored as JSON in the instance's
// [Maintenance] key.
type MaintenanceValue struct {
	Reason string `json:"reason,omitempty"`
}

// ParseMaintenance decodes the value of a [Maintenance] key, which marks a service instance as
// disabled. For an invalid value, the result is empty, but the instance still counts as disabled.
func ParseMaintenance(value []byte) (m MaintenanceValue) {
	if deepjson.Unmarshal(value, &m) != nil || len(m.Reason) > MaxReason {
		return MaintenanceValue{}
	}
	return m
}

// Explanation returns the text that tells users why a service instance is disabled, in the form
// "disabled: REASON".
func (m MaintenanceValue) Explanation() string {
	if m.Reason == "" {
		return "disabled"
	}
	return "disabled: " + m.Reason
}

// Registers reports whether one of the operations registers a service instance. It ignores nested
// transactions.
func Registers(ops []kv.Op) bool {
	for i := range ops {
		if _, ok := registeredBy(&ops[i]); ok {
			return true
		}
	}
	return false
}

func registeredBy(op *kv.Op) (_ Ref, ok bool) {
	if op.Kind != kv.OpPut || !bytes.HasPrefix(op.Key, []byte(Services)) {
		return Ref{}, false
	}
	kind, ref := Parse(string(op.Key))
	return ref, kind == Instance
}

// KeepDisabled prevents a disabled service instance from becoming enabled by registering again. It
// returns a copy of ops that also sets the instance's health to "down". Existing operations keep
// their positions.
//
// The callback must return the current value of a key.
func KeepDisabled(ops []kv.Op, get func(key []byte) (value []byte, exists bool)) []kv.Op {
	out := slices.Clone(ops)
	for i := range ops {
		ref, ok := registeredBy(&ops[i])
		if !ok {
			continue
		}
		value, disabled := get(ref.MaintenanceKey())
		if !disabled {
			continue
		}
		key := ref.HealthKey()
		at := slices.IndexFunc(out, func(op kv.Op) bool { return op.Kind == kv.OpPut && bytes.Equal(op.Key, key) })
		if at < 0 {
			at, out = len(out), append(out, kv.Op{Kind: kv.OpPut, Key: key})
		}
		put := &out[at]
		put.Lease, put.TTL = 0, 0
		if !put.IgnoreValue {
			put.Value = ParseHealth(put.Value).During(ParseMaintenance(value)).Value()
		}
	}
	return out
}

// maxProtective is the size limit in bytes for the values of [ProtectivePuts], which even a full
// store accepts. It leaves room for the crash report of a service instance: its registration (8
// KiB), the reason and the program's output.
const maxProtective = 16 << 10

// ProtectivePuts returns the puts of t if they only update the state of service instances, such as
// their health. Otherwise it returns nil.
//
// Even a full store must accept these puts, or clients would keep using failed instances.
func ProtectivePuts(t *kv.Txn) []kv.Op {
	puts := appendPuts(nil, t)
	for _, put := range puts {
		kind, _ := Parse(string(put.Key))
		recordsState := kind != Other && kind != Instance && kind != Check
		if !recordsState || len(put.Value) > maxProtective {
			return nil
		}
	}
	return puts
}

func appendPuts(puts []kv.Op, t *kv.Txn) []kv.Op {
	for _, op := range slices.Concat(t.Success, t.Failure) {
		switch op.Kind {
		case kv.OpTxn:
			puts = appendPuts(puts, op.Txn)
		case kv.OpPut:
			puts = append(puts, op)
		}
	}
	return puts
}
