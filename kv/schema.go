package kv

import (
	"context"
	"fmt"
)

// MaxSchemaBytes limits the document of one [Schema], and MaxTotalSchemaBytes those of a cluster.
const (
	MaxSchemaBytes      = 1 << 20
	MaxTotalSchemaBytes = 16 << 20
)

// MaxStrictKeys and MaxStrictBytes limit the keys, and the size of keys and values, of a prefix with a strict [Schema].
const (
	MaxStrictKeys  = 2000
	MaxStrictBytes = 4 << 20
)

// Errors of schemas.
var (
	// ErrSchemaViolation: a write does not match the [Schema] of its prefix, and the transaction has changed nothing.
	ErrSchemaViolation = &Error{Code: InvalidArgument, Message: "schema violation"}
	ErrSchemaNotFound  = &Error{Code: NotFound, Message: "this prefix has no schema"}
)

// Schema is a JSON Schema for the keys with a prefix. With the prefix app/, its property db.port describes the key
// app/db/port. Expiry, deletions of ranges and keys below [ReservedPrefix] are exempt.
type Schema struct {
	// Prefix ends with a slash.
	Prefix string
	// Document is the schema in JSON.
	Document string
	// Warn accepts violations. The member counts and logs them.
	Warn bool
	// Strict accepts a write only if the whole prefix is valid or empty afterwards. The exemptions above, such as deletions of
	// ranges, do not apply. It needs feature level 4.
	Strict bool
}

// Violation describes a write that does not match a [Schema]. It does not contain the value.
type Violation struct {
	Key string
	// Rule is a keyword of JSON Schema, such as "maximum". Expected is a text such as "at most 65535".
	Rule, Expected string
	// Warn is true if the violation does not prevent the write.
	Warn bool
	// OptionalMap is set for the deletion of a required key, if the schema allows a map around it to be absent. It is the
	// prefix of the keys of the innermost such map.
	OptionalMap string
}

// String returns one line with the key, the expected value and the rule.
func (v Violation) String() string {
	text := fmt.Sprintf("key %.300q: expected %s (rule %s)", v.Key, v.Expected, v.Rule)
	if v.OptionalMap != "" {
		text += fmt.Sprintf(", unless the whole prefix %.300q is deleted", v.OptionalMap)
	}
	return text
}

// SchemaCompiler returns the function that checks a put, or the deletion of one key, against a schema. That function
// returns nil for a valid write, and is safe for concurrent use. Package schema has the implementation.
// For a strict schema, the function instead receives a transaction that puts all keys of the prefix.
type SchemaCompiler func(Schema) (check func(*Op) *Violation, err error)

// SchemaAdmin manages schemas. Changes need feature level 3 and the right [ManageCluster]. Without this right, a caller
// sees only the schemas of prefixes in which it has a permission. Reads are linearizable.
type SchemaAdmin interface {
	// Schemas returns the schemas without their documents, sorted by prefix.
	Schemas(ctx context.Context) ([]Schema, error)
	// Schema returns [ErrSchemaNotFound] unless exactly this prefix has a schema.
	Schema(ctx context.Context, prefix string) (Schema, error)
	// SetSchema creates or replaces a schema. Only a strict one checks existing keys. It fails if the prefix contains that of
	// another schema, or is contained in it. A strict schema stays strict, unless s only warns.
	SetSchema(ctx context.Context, s Schema) error
	RemoveSchema(ctx context.Context, prefix string) error
	// CheckWrites returns the violations of puts and of deletions of single keys, without executing them.
	// The caller needs the write permission for the keys.
	CheckWrites(ctx context.Context, ops []Op) ([]Violation, error)
}
