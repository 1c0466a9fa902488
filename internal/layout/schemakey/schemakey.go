// Package schemakey defines the keys in which schemas are stored, from feature level 4 on. Because
// a schema is a key, one transaction can change both the schema and the data. An undo can revert
// both.
//
// Writing or deleting such a key changes the schema. A range deletion is an exception: it removes
// the key, but the schema stays in effect.
package schemakey

import (
	"fmt"
	"strings"

	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/kv"
)

// Prefix starts the key of each schema. The rest of the key is the prefix to which the schema
// applies. The value is a line with the [Mode], followed by the document.
const Prefix = kv.ReservedPrefix + "schemas/"

// AuditNote is appended to the audit log's description of a schema change. It points users to the
// history of key changes, which also records the change because a schema is stored as a key.
const AuditNote = "(see the history)"

// Is reports whether key has the Prefix.
func Is(key []byte) bool { return len(key) >= len(Prefix) && string(key[:len(Prefix)]) == Prefix }

// Changes reports whether op changes a schema.
func Changes(op *kv.Op) bool {
	return Is(op.Key) && (op.Kind == kv.OpPut || op.Kind == kv.OpDelete && len(op.End) == 0)
}

// Mode returns warn, enforce or strict.
func Mode(s *kv.Schema) string {
	switch {
	case s.Strict:
		return "strict"
	case s.Warn:
		return "warn"
	}
	return "enforce"
}

// Op returns the operation that stores the schema s. If s.Document is empty, the operation deletes
// the schema instead.
func Op(s *kv.Schema) kv.Op {
	if s.Document == "" {
		return kv.Op{Kind: kv.OpDelete, Key: []byte(Prefix + s.Prefix)}
	}
	return kv.Op{Kind: kv.OpPut, Key: []byte(Prefix + s.Prefix), Value: []byte(Mode(s) + "\n" + s.Document)}
}

// Parse is the inverse of [Op].
func Parse(op *kv.Op) (kv.Schema, error) {
	mode, document, _ := strings.Cut(string(op.Value), "\n")
	s := kv.Schema{Prefix: string(op.Key[len(Prefix):]), Document: document, Warn: mode == "warn", Strict: mode == "strict"}
	if op.Kind == kv.OpPut && (mode != Mode(&s) || document == "" || op.Lease != 0 || op.TTL != 0) {
		return s, kv.Errorf(kv.InvalidArgument, "a key below %s must be permanent, and contain a mode and a schema", Prefix)
	}
	return s, nil
}

// CheckLimits checks the limits for a key prefix whose schema has the mode "strict":
//   - The number and the total size of the keys are limited.
//   - Configuration keys must not have a lease or TTL.
//
// The caller must pass all keys under the prefix, not only the configuration keys.
func CheckLimits(prefix string, keys []kv.Op) *kv.Violation {
	size := 0
	for i := range keys {
		op := &keys[i]
		size += len(op.Key) + len(op.Value)
		temporary := op.Lease != 0 || op.TTL != 0
		if temporary && keyclass.PutsSetting(op) {
			return &kv.Violation{Key: string(op.Key), Rule: "strict", Expected: "a key without a lease or TTL"}
		}
	}
	// Limit the number and total size of the keys under the prefix, because each write scans them
	// all.
	if len(keys) > kv.MaxStrictKeys || size > kv.MaxStrictBytes {
		expected := fmt.Sprintf("at most %d keys and %d MiB in the prefix", kv.MaxStrictKeys, kv.MaxStrictBytes>>20)
		return &kv.Violation{Key: prefix, Rule: "strict", Expected: expected}
	}
	return nil
}
