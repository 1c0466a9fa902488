package machine

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"strings"
	"sync"

	"github.com/concord-kv/concord/internal/layout/schemakey"
	"github.com/concord-kv/concord/kv"
)

// The state machine stores schemas, but never interprets them; see [Verdict]. Schemas need feature
// level 3. A command with an empty document removes the schema. From feature level 4 on, ordinary
// transactions change schemas instead of this command; see [Effect].
//
//	command = prefix document warn (1 byte)
//	section = revision n (prefix document mode (1 byte: enforce, warn, strict; plus 4 for since) revision [since])…

// Schema is a stored schema.
type Schema struct {
	kv.Schema
	revision uint64 // the value of [Schemas.Revision] after this schema was set
	// This is the revision at which the key prefix first got a schema. It is 0 if the cluster's
	// feature level was below 4 at the time.
	since uint64

	// These fields cache the result of [Schema.Compiled]. They are not part of the replicated
	// state.
	once  sync.Once
	check func(*kv.Op) *kv.Violation
	err   error
}

// Compiled compiles the schema with the function compile at the first call, and returns the cached
// result at all later calls.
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

// Get returns the schema of exactly this prefix, or nil.
func (s *Schemas) Get(prefix string) *Schema { return s.table.get(prefix) }

// For returns the schema that a single write must satisfy, or nil.
func (s *Schemas) For(op *kv.Op) *Schema {
	deletesOneKey := op.Kind == kv.OpDelete && len(op.End) == 0
	if !setsValue(op) && !deletesOneKey {
		return nil
	}
	// A schema in strict mode validates all keys under its prefix together, so it cannot check a
	// single write.
	if one := s.table.of(op.Key); one != nil && !one.Strict {
		return one
	}
	return nil
}

// setsValue reports whether op gives its key a new value.
func setsValue(op *kv.Op) bool { return op.Kind == kv.OpPut && !op.IgnoreValue }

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
	case isReservedKey([]byte(next.Prefix)):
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
	if next.Document == "" && m.Schemas().Get(next.Prefix) == nil {
		return kv.ErrSchemaNotFound
	}
	schemas, err := m.Schemas().with(&next, 0)
	if err = cmp.Or(m.requireLevel(Level3, "a schema"), err); err != nil {
		return err
	}
	m.setSchemas(schemas, []kv.Schema{next}, "")
	return m.headerResult()
}

// with returns a copy of s in which the given schema is added or replaced. If change.Document is
// empty, it removes the schema for change.Prefix instead.
func (s *Schemas) with(change *kv.Schema, now kv.Revision) (*Schemas, error) {
	var rule *Schema
	if change.Document != "" {
		if err := s.Admit(change); err != nil {
			return nil, err
		}
		rule = &Schema{Schema: *change, revision: s.Revision + 1, since: uint64(now)}
		if old := s.Get(change.Prefix); old != nil {
			rule.since = old.since
		}
	}
	return &Schemas{Revision: s.Revision + 1, table: s.table.with(change.Prefix, rule)}, nil
}

func (m *Machine) setSchemas(next *Schemas, changes []kv.Schema, note string) {
	for _, s := range changes {
		if s.Document == "" {
			m.audit("schema remove", s.Prefix, note)
		} else {
			details := fmt.Sprintf("mode %s, SHA-256 %.6x %s", schemakey.Mode(&s), sha256.Sum256([]byte(s.Document)), note)
			m.audit("schema set", s.Prefix, strings.TrimSpace(details))
		}
		m.applied.hash.bytes(EncodeSchema(nil, &s))
	}
	c := *m.config.Load()
	c.schemas = *next
	m.setConfig(&c)
}

// The bits of the mode of a schema in a snapshot.
const (
	schemaWarns = 1 << iota
	schemaIsStrict
	schemaHasSince
)

func (s *Schemas) write(w *sectionWriter) {
	w.uint(s.Revision)
	s.table.write(w, func(one *Schema) {
		w.string(one.Document)
		w.byte(schemaWarns*boolByte(one.Warn) | schemaIsStrict*boolByte(one.Strict) | schemaHasSince*boolByte(one.since != 0))
		w.uint(one.revision)
		if one.since != 0 {
			w.uint(one.since)
		}
	})
}

func (s *Schemas) read(r *sectionReader) {
	s.Revision = r.uint()
	s.table = readPrefixTable(r, kv.MaxSchemas, func(prefix string) *Schema {
		stored := kv.Schema{Prefix: prefix, Document: string(r.bytes(kv.MaxSchemaBytes))}
		mode := r.byte()
		stored.Warn = mode&schemaWarns != 0
		stored.Strict = mode&schemaIsStrict != 0
		one := &Schema{Schema: stored, revision: r.atMost(s.Revision)}
		if mode&schemaHasSince != 0 {
			one.since = r.uint()
		}
		return one
	})
}
