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

// flagVerdict is set if the body of a put or a transaction ends with a [Verdict], which needs cluster level 3.
//
//	verdict = bits allowance (1 byte each) schemas n position… [basis]
//
// The bits are 1 for Override, and from level 4 also 2 for Rejected and 4 for a basis.
const flagVerdict = 1 << 6

// Verdict is the result of the checks by the member that proposes a transaction. All members follow it, so their
// states stay equal even if their validators differ.
type Verdict struct {
	// Schemas is the [Schemas.Revision] that the member has used, or 0 if it has checked nothing.
	Schemas uint64
	// Invalid contains the positions of the writes that violate their schema, in the order of [EachWrite].
	Invalid []uint64
	// Override accepts all writes. It needs the right [kv.ManageCluster], and is audited.
	Override  bool
	Allowance Allowance
	// Basis is that of the [Effect] that the member has validated. Rejected means that this effect is invalid.
	Basis    uint64
	Rejected bool
}

// ErrSchemasChanged is the result of a write whose schema or strict prefix is newer than its [Verdict]. The member must check it again.
var ErrSchemasChanged = kv.Errorf(kv.Unavailable, "the schema has changed during the write; nothing was done, try again")

// InvalidWrite is the result of a transaction that would execute the write [Verdict.Invalid][i].
// The length of that list stands for [Verdict.Rejected].
type InvalidWrite int

func (InvalidWrite) Error() string { return kv.ErrSchemaViolation.Message }

// Unwrap returns [kv.ErrSchemaViolation].
func (InvalidWrite) Unwrap() error { return kv.ErrSchemaViolation }

// EachWrite calls f for the puts and deletions in all branches of t.
func EachWrite(t *kv.Txn, f func(*kv.Op)) {
	for _, ops := range [...][]kv.Op{t.Success, t.Failure} {
		for i := range ops {
			if op := &ops[i]; op.Kind == kv.OpTxn {
				EachWrite(op.Txn, f)
			} else if op.Kind != kv.OpRange {
				f(op)
			}
		}
	}
}

// Append adds v to an encoded transaction without trailers. The zero value adds nothing.
func (v *Verdict) Append(cmd []byte) []byte {
	if v.Schemas == 0 && v.Allowance == WithinQuota {
		return cmd
	}
	cmd[1] |= flagVerdict
	cmd = append(cmd, boolByte(v.Override)+2*boolByte(v.Rejected)+4*boolByte(v.Basis != 0), byte(v.Allowance))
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
	v.Override, v.Rejected, v.Allowance, v.Schemas = bits&1 != 0, bits&2 != 0, Allowance(d.byte()), d.uint()
	if v.Allowance > AnySize {
		d.fail(errUnknown)
	}
	for n := d.count(1); n > 0; n-- {
		v.Invalid = append(v.Invalid, d.uint())
	}
	if bits&4 != 0 {
		v.Basis = d.uint()
	}
	return v
}

// invalidWrites returns the error for each invalid write of t.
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

// hasRule reports whether key has a quota or a schema.
func (c *config) hasRule(key []byte) bool {
	return c.quotas.of(key) != nil || c.schemas.table.of(key) != nil || schemakey.Is(key)
}

// checkSchemas applies the verdict to the writes that t will execute. It returns those that override a schema.
func (m *Machine) checkSchemas(tx *mvcc.Tx, t *kv.Txn, e *Effect) (overriding []*kv.Op, _ error) {
	switch {
	case e.Basis != m.verdict.Basis:
		return nil, ErrSchemasChanged
	case m.verdict.Rejected:
		return nil, InvalidWrite(len(m.verdict.Invalid))
	}
	invalid := m.verdict.invalidWrites(t)
	for _, op := range e.writes {
		switch s := e.Schemas.For(op); {
		case m.verdict.Override && len(e.Strict) > 0 && (schemakey.Changes(op) || e.Schemas.strictFor(nil, op) != nil):
			overriding = append(overriding, op)
		case s == nil || s.Warn:
		case s.revision > m.verdict.Schemas:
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

// auditOverride records writes that were not checked.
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
