package machine

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"strings"
	"sync"

	"github.com/concord-kv/concord/kv"
)

// The state machine stores schemas, but never interprets them; see [Verdict]. They need cluster level 3.
// A command with an empty document removes the schema.
//
//	command = prefix document warn (1 byte)
//	section = revision n (prefix document warn (1 byte) revision)…

// Schema is a stored schema.
type Schema struct {
	kv.Schema
	revision uint64 // of the [Schemas] in which it was set

	// The result of Compiled, which is no part of the replicated state.
	once  sync.Once
	check func(*kv.Op) *kv.Violation
	err   error
}

// Compiled returns the result of compile, which it calls only once.
func (s *Schema) Compiled(compile kv.SchemaCompiler) (check func(*kv.Op) *kv.Violation, err error) {
	s.once.Do(func() { s.check, s.err = compile(s.Schema) })
	return s.check, s.err
}

// Schemas contains the schemas of a cluster. It is immutable.
type Schemas struct {
	// Revision is the number of changes so far.
	Revision uint64
	table    prefixTable[Schema]
}

// Schemas returns the current schemas.
func (m *Machine) Schemas() *Schemas { return &m.config.Load().schemas }

// All returns the schemas, sorted by prefix. The caller must not modify the result.
func (s *Schemas) All() []*Schema { return s.table.rules }

// For returns the schema against which op must be checked, or nil.
func (s *Schemas) For(op *kv.Op) *Schema {
	if op.Kind == kv.OpPut && !op.IgnoreValue || op.Kind == kv.OpDelete && len(op.End) == 0 {
		return s.table.of(op.Key)
	}
	return nil
}

// Admit returns an error if the prefix or the size of a new schema is invalid.
func (s *Schemas) Admit(next *kv.Schema) error {
	total := len(next.Document)
	for _, other := range s.All() {
		if other.Prefix != next.Prefix {
			total += len(other.Document)
		}
	}
	switch {
	case !strings.HasSuffix(next.Prefix, "/"):
		return kv.Errorf(kv.InvalidArgument, "the prefix of a schema must end with a slash, as in app/")
	case reserved([]byte(next.Prefix)):
		return kv.Errorf(kv.InvalidArgument, "keys below %s cannot have a schema", kv.ReservedPrefix)
	case len(next.Document) == 0 || len(next.Document) > kv.MaxSchemaBytes:
		return kv.Errorf(kv.InvalidArgument, "the schema has %d bytes, but must have 1 to %d", len(next.Document), kv.MaxSchemaBytes)
	case total > kv.MaxTotalSchemaBytes:
		return kv.Errorf(kv.FailedPrecondition, "all schemas together would have %d bytes, at most %d are allowed", total, kv.MaxTotalSchemaBytes)
	}
	return s.table.admit(next.Prefix, "schema", kv.MaxSchemas)
}

// EncodeSchema encodes a command that sets a schema, or removes it if its document is empty.
func EncodeSchema(dst []byte, s *kv.Schema) []byte {
	return append(appendBytes(appendBytes(append(dst, byte(kindSchema), 0), s.Prefix), s.Document), boolByte(s.Warn))
}

func (m *Machine) runSchema(d *decoder) any {
	next := kv.Schema{Prefix: string(d.bytes()), Document: string(d.bytes()), Warn: d.byte() == 1}
	if d.end() != nil {
		return nil
	}
	c := *m.config.Load()
	c.schemas.Revision++
	switch table, err := &c.schemas.table, cmp.Or(m.RequireLevel(Level3, "a schema"), c.schemas.Admit(&next)); {
	case next.Document == "" && table.get(next.Prefix) == nil:
		return kv.ErrSchemaNotFound
	case next.Document == "":
		*table = table.with(next.Prefix, nil)
		m.audit("schema remove", next.Prefix, "")
	case err != nil:
		return err
	default:
		*table = table.with(next.Prefix, &Schema{Schema: next, revision: c.schemas.Revision})
		mode := [...]string{"enforce", "warn"}[boolByte(next.Warn)]
		m.audit("schema set", next.Prefix, fmt.Sprintf("mode %s, SHA-256 %.6x", mode, sha256.Sum256([]byte(next.Document))))
	}
	m.setConfig(&c)
	m.applied.hash.bytes(EncodeSchema(nil, &next))
	return m.headerResult()
}

func (s *Schemas) write(w *sectionWriter) {
	w.uint(s.Revision)
	s.table.write(w, func(one *Schema) {
		w.string(one.Document)
		w.byte(boolByte(one.Warn))
		w.uint(one.revision)
	})
}

func (s *Schemas) read(r *sectionReader) {
	s.Revision = r.uint()
	s.table = readPrefixTable(r, kv.MaxSchemas, func(prefix string) *Schema {
		stored := kv.Schema{Prefix: prefix, Document: string(r.bytes(kv.MaxSchemaBytes)), Warn: r.byte() == 1}
		return &Schema{Schema: stored, revision: r.atMost(s.Revision)}
	})
}
