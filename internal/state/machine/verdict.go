package machine

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/layout/schemakey"
	"github.com/concord-kv/concord/internal/state/mvcc"
	"github.com/concord-kv/concord/kv"
)

// flagVerdict is set if a put or a transaction ends with the result of its schema check
// ([Verdict]). It needs feature level 3. The Verdict is encoded in this order:
//   - the flag bits defined below (1 byte)
//   - Allowance (1 byte)
//   - Schemas (uvarint)
//   - the length of Invalid, and then its elements (uvarints)
//   - Basis (uvarint), only if verdictHasBasis is set
const flagVerdict = 1 << 6

// The flag bits of an encoded [Verdict]. The bits after verdictOverride need feature level 4.
const (
	verdictOverride = 1 << iota
	verdictRejected
	verdictHasBasis
)

// Verdict is the result of validating a transaction against the schemas. Only the member that
// proposes the transaction validates it. All members accept this result, so that their states stay
// equal even if their validators differ.
type Verdict struct {
	// Schemas says which version of the schemas was used to validate the writes; see
	// [Schemas.Revision]. It is 0 if nothing was validated.
	Schemas uint64
	// Invalid identifies the transaction's writes that violate their schema. Each element is an
	// index into the sequence of writes that [EachWrite] visits.
	Invalid []uint64
	// Override accepts all writes, even those that violate a schema. The caller needs the right
	// [kv.ManageCluster], and the audit log records the override.
	Override  bool
	Allowance Allowance
	// Basis is a hash of the data on which the schema check was based. If that data has changed by
	// the time the transaction is applied, the check must be repeated; see [Effect.Basis].
	Basis uint64
	// Rejected is true if the transaction as a whole has failed the schema check on the proposing
	// member; see [Effect].
	Rejected bool
}

// ErrSchemasChanged means that a write must be validated again. Since its validation, the schema or
// other data that the validation depends on has changed.
var ErrSchemasChanged = kv.Errorf(kv.Unavailable, "the schema has changed during the write; nothing was done, try again")

// InvalidWrite is the error for a write that violates a schema. The integer identifies the write:
// it is an index into [Verdict.Invalid]. An index just past the end of that list stands for the
// whole transaction.
type InvalidWrite int

func (InvalidWrite) Error() string { return kv.ErrSchemaViolation.Message }

// Unwrap returns [kv.ErrSchemaViolation].
func (InvalidWrite) Unwrap() error { return kv.ErrSchemaViolation }

// EachWrite calls f for the puts and deletions in all branches of t.
func EachWrite(t *kv.Txn, f func(*kv.Op)) {
	for _, ops := range [...][]kv.Op{t.Success, t.Failure} {
		for i := range ops {
			switch op := &ops[i]; op.Kind {
			case kv.OpTxn:
				EachWrite(op.Txn, f)
			case kv.OpRange:
			default:
				f(op)
			}
		}
	}
}

// Append adds the schema validation result v to the encoded transaction cmd. Call it before
// appending other trailers, such as the client's identity.
func (v *Verdict) Append(cmd []byte) []byte {
	if v.Schemas == 0 && v.Allowance == WithinQuota {
		return cmd
	}
	cmd[1] |= flagVerdict
	bits := verdictOverride*boolByte(v.Override) | verdictRejected*boolByte(v.Rejected) | verdictHasBasis*boolByte(v.Basis != 0)
	cmd = append(cmd, bits, byte(v.Allowance))
	cmd = binary.AppendUvarint(binary.AppendUvarint(cmd, v.Schemas), uint64(len(v.Invalid)))
	for _, position := range v.Invalid {
		cmd = binary.AppendUvarint(cmd, position)
	}
	if v.Basis != 0 {
		cmd = binary.AppendUvarint(cmd, v.Basis)
	}
	return cmd
}

func (d *decoder) verdict(flags byte) (v Verdict) {
	if flags&flagVerdict == 0 {
		return v
	}
	bits := d.byte()
	v.Override = bits&verdictOverride != 0
	v.Rejected = bits&verdictRejected != 0
	v.Allowance = Allowance(d.byte())
	v.Schemas = d.uint()
	if v.Allowance > AnySize {
		d.fail(errUnknown)
	}
	for n := d.count(1); n > 0; n-- {
		v.Invalid = append(v.Invalid, d.uint())
	}
	if bits&verdictHasBasis != 0 {
		v.Basis = d.uint()
	}
	return v
}

func (v *Verdict) invalidWrites(t *kv.Txn) map[*kv.Op]error {
	if len(v.Invalid) == 0 {
		return nil
	}
	invalid, position := map[*kv.Op]error{}, uint64(0)
	EachWrite(t, func(op *kv.Op) {
		if i := len(invalid); i < len(v.Invalid) && v.Invalid[i] == position {
			invalid[op] = InvalidWrite(i)
		}
		position++
	})
	return invalid
}

// hasRule reports whether a quota or a schema applies to the key, or whether the key itself stores
// a schema.
func (c *config) hasRule(key []byte) bool {
	return c.quotas.of(key) != nil || c.schemas.table.of(key) != nil || schemakey.Is(key)
}

// checkSchemas returns an error if t would violate a schema. It also returns the writes that bypass
// a schema at the client's request; see [Verdict.Override].
func (m *Machine) checkSchemas(tx *mvcc.Tx, t *kv.Txn, e *Effect) (overriding []*kv.Op, _ error) {
	// Use m.verdict, the result of the schema check by the member that proposed the transaction.
	// Fail if the data on which that check was based has changed since.
	switch {
	case e.Basis != m.verdict.Basis:
		return nil, ErrSchemasChanged
	case m.verdict.Rejected:
		return nil, InvalidWrite(len(m.verdict.Invalid))
	}
	invalid := m.verdict.invalidWrites(t)
	overridesStrict := m.verdict.Override && len(e.Strict) > 0
	for _, op := range e.writes {
		switch s := e.Schemas.For(op); {
		case overridesStrict && e.Schemas.affectsStrict(op):
			overriding = append(overriding, op)
		case s == nil || s.Warn:
		case s.revision > m.verdict.Schemas: // the member has not checked op against this schema
			return nil, ErrSchemasChanged
		case m.verdict.Override:
			overriding = append(overriding, op)
		case invalid[op] != nil:
			if _, exists := tx.Get(op.Key); exists || op.Kind == kv.OpPut {
				return nil, invalid[op]
			}
		}
	}
	if overriding != nil {
		if err := m.access.caller.CheckRight(kv.ManageCluster); err != nil {
			return nil, fmt.Errorf("%w: the override of a schema needs the role %s or %s", err, kv.RootName, kv.ClusterRole)
		}
	}
	return overriding, nil
}

func (s *Schemas) affectsStrict(op *kv.Op) bool {
	return schemakey.Changes(op) || s.strictFor(nil, op) != nil
}

func (m *Machine) auditOverride(writes []*kv.Op, strict []*Schema) {
	const listed = 10
	var prefixes, keys []string
	for _, op := range writes {
		if s := m.Schemas().For(op); s != nil {
			prefixes = append(prefixes, s.Prefix)
		}
	}
	for _, s := range strict {
		prefixes = append(prefixes, s.Prefix)
	}
	for _, op := range writes[:min(len(writes), listed)] {
		keys = append(keys, DescribeRange(op.Key, op.End))
	}
	if len(writes) > listed {
		keys = append(keys, fmt.Sprintf("and %d more", len(writes)-listed))
	}
	slices.Sort(prefixes)
	m.audit("schema override", strings.Join(slices.Compact(prefixes), " "), strings.Join(keys, ", "))
}
