package kv

import (
	"context"
	"fmt"
)

// MaxSchemaBytes is the maximum size of the document of one [Schema]. MaxTotalSchemaBytes is the
// maximum total size of all schema documents in a cluster.
const (
	MaxSchemaBytes      = 1 << 20
	MaxTotalSchemaBytes = 16 << 20
)

// These constants limit the data under a prefix that uses [Schema.Strict]: the number of keys, and
// the total size of the keys and values.
const (
	MaxStrictKeys  = 2000
	MaxStrictBytes = 4 << 20
)

// Errors of schemas.
var (
	// ErrSchemaViolation: a write does not match the [Schema] of its prefix, and the transaction
	// has changed nothing.
	ErrSchemaViolation = &Error{Code: InvalidArgument, Message: "schema violation"}
	ErrSchemaNotFound  = &Error{Code: NotFound, Message: "this prefix has no schema"}
)

// Schema is a JSON Schema that validates writes under a key prefix. For example, with the prefix
// app/, the property db.port describes the key app/db/port. A schema does not prevent range
// deletions or the expiry of keys. It does not apply to keys under [ReservedPrefix].
type Schema struct {
	// Prefix ends with a slash.
	Prefix string
	// Document is the schema in JSON.
	Document string
	// Warn makes the member accept writes that violate the schema. The member only counts and logs
	// the violations.
	Warn bool
	// Strict makes each write, even a range deletion, validate all configuration keys under the
	// prefix together. The write must leave keys that match the schema, or none at all. The keys of
	// locks and jobs are not validated. [Author.OverrideSchema] skips the validation.
	//
	// Strict also adds these rules:
	//   - A configuration key cannot have a lease or TTL.
	//   - A configuration key cannot be below another one, such as app/db/port below app/db.
	//   - Numbers must use JSON syntax, and integers cannot have a decimal point or an exponent.
	//   - If the schema allows several types for a value, "string" is tried last.
	//   - The keyword "format" is enforced for the formats listed in docs/reference/schemas.md.
	//   - The prefix is limited to [MaxStrictKeys] and [MaxStrictBytes], including locks and jobs.
	//
	// Setting Strict needs permission to read the whole prefix. It cannot be combined with Warn.
	Strict bool
}

// Violation describes a write that does not match a [Schema]. It does not contain the value.
type Violation struct {
	Key string
	// Rule is a keyword of JSON Schema, such as "maximum". Expected is a text such as "at most
	// 65535".
	Rule, Expected string
	// Warn is true if the violation does not prevent the write.
	Warn bool
	// OptionalMap is the prefix of the innermost optional map around a key that cannot be deleted
	// alone, or empty. Delete that whole prefix instead. For example, it is "tls/" if the map "tls"
	// is optional, but must contain "cert" if present.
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

// SchemaCompiler compiles a schema into a check function. Package schema has the implementation.
//
// The check function returns nil if its Op is valid, and is safe for concurrent use. The Op is
// normally a put or a deletion of one key. If [Schema.Strict] is set, the Op is a transaction with
// one put for each key under the schema's prefix.
type SchemaCompiler func(Schema) (check func(*Op) *Violation, err error)

// SchemaAdmin manages schemas. Changes need the [ManageCluster] right. A caller without
// ManageCluster sees a schema only if it has a permission for keys under the schema's prefix. Reads
// are linearizable.
//
// Each schema is stored in a key under [ReservedPrefix] + "schemas/". A write permission within
// that prefix also allows changes to the schemas that it covers. A broader one, such as for all
// keys, does not.
type SchemaAdmin interface {
	// Schemas returns the schemas without their documents, sorted by prefix.
	Schemas(ctx context.Context) ([]Schema, error)
	// Schema returns the schema that was set for exactly this prefix, or [ErrSchemaNotFound].
	Schema(ctx context.Context, prefix string) (Schema, error)
	// SetSchema creates or replaces a schema. It fails if the prefixes of two schemas would be
	// nested, such as "app/" and "app/db/".
	//
	// Existing keys are checked only with [Schema.Strict]. A replacement inherits Strict from the
	// old schema, unless s.Warn is set.
	SetSchema(ctx context.Context, s Schema) error
	RemoveSchema(ctx context.Context, prefix string) error
	// CheckWrites returns the schema violations that ops would cause, without executing ops. It
	// checks puts, and deletions of single keys. The caller needs write permission for the keys.
	CheckWrites(ctx context.Context, ops []Op) ([]Violation, error)
}
