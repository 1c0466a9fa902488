package wire

import (
	"net/http"

	"github.com/concord-kv/concord/kv"
)

var rulePrefix = []Param{{Name: "prefix", Required: true, Example: "app/", Description: "The exact prefix."}}

const schemaRight = "The caller must manage the cluster, or own the schema."

// The endpoints for quotas and schemas.
var (
	GetQuotas = Endpoint[None, Quotas]{
		Method: http.MethodGet, Path: "/v1/cluster/quotas", Right: kv.AnyUser,
		Summary:     "List the quotas with their use.",
		Description: "A caller that cannot manage the cluster sees only the prefixes in which it has a permission.",
	}
	SetQuota = Endpoint[QuotaChange, Quota]{
		Method: http.MethodPut, Path: "/v1/cluster/quotas", Right: kv.ManageCluster,
		Summary: "Create or change the quota of a prefix. Missing limits keep their value.",
		Example: `{"prefix": "team-a/", "max_bytes": 67108864, "max_keys": 100000}`,
	}
	RemoveQuota = Endpoint[None, RemovedRule]{
		Method: http.MethodDelete, Path: "/v1/cluster/quotas", Right: kv.ManageCluster, Params: rulePrefix,
		Summary: "Remove the quota of a prefix.",
	}
	GetSchemas = Endpoint[None, KeySchemas]{
		Method: http.MethodGet, Path: "/v1/cluster/schemas", Right: kv.AnyUser,
		Params:      []Param{{Name: "prefix", Example: "app/", Description: "Return only the schema of exactly this prefix, with its document."}},
		Summary:     "List the schemas.",
		Description: GetQuotas.Description,
	}
	SetSchema = Endpoint[KeySchema, KeySchema]{
		Method: http.MethodPut, Path: "/v1/cluster/schemas", Right: kv.AnyUser, MaxBody: 7 * kv.MaxSchemaBytes,
		Summary:     "Create or replace the schema of a prefix. Only a strict schema checks existing keys.",
		Description: schemaRight,
		Example:     `{"prefix": "app/", "document": "{\"required\": [\"port\"]}"}`,
	}
	RemoveSchema = Endpoint[None, RemovedRule]{
		Method: http.MethodDelete, Path: "/v1/cluster/schemas", Right: kv.AnyUser, Params: rulePrefix,
		Summary: "Remove the schema of a prefix.", Description: schemaRight,
	}
	CheckWrites = Endpoint[PlannedWrites, Violations]{
		Method: http.MethodPost, Path: "/v1/cluster/schemas/check", Right: kv.AnyUser, MaxBody: 2 << 20,
		Summary:     "Check writes against the schemas, without executing them.",
		Description: "The caller needs the write permission for the keys.",
		Example:     `{"writes": [{"key": "app/port", "value": "80"}, {"key": "app/host"}]}`,
	}
)

// Quota is [kv.Quota] in JSON.
type Quota struct {
	Prefix   string `json:"prefix"`
	MaxBytes int64  `json:"max_bytes" doc:"0 means no limit."`
	MaxKeys  int64  `json:"max_keys" doc:"0 means no limit."`
	Bytes    int64  `json:"bytes" doc:"The total length of the current keys and values."`
	Keys     int64  `json:"keys"`
}

// QuotaChange is [kv.QuotaChange] in JSON.
type QuotaChange struct {
	Prefix   string `json:"prefix"`
	MaxBytes *int64 `json:"max_bytes,omitempty" doc:"0 means no limit."`
	MaxKeys  *int64 `json:"max_keys,omitempty" doc:"0 means no limit."`
}

// Quotas is a list of quotas.
type Quotas struct {
	Quotas []Quota `json:"quotas"`
}

// FromQuotas returns the JSON form of quotas.
func FromQuotas(all []kv.Quota) Quotas {
	return Quotas{convertAll(all, func(q *kv.Quota) Quota { return Quota(*q) })}
}

// RemovedRule is the response to the removal of a quota or schema. It names the key prefix to which
// the quota or schema applied.
type RemovedRule struct {
	Prefix string `json:"prefix"`
}

// KeySchema is [kv.Schema] in JSON.
type KeySchema struct {
	Prefix   string `json:"prefix" doc:"It ends with a slash."`
	Document string `json:"document,omitempty" doc:"The text of a JSON Schema. A request needs it."`
	Warn     bool   `json:"warn,omitempty" doc:"Whether violations are accepted, and only counted and logged."`
	Strict   bool   `json:"strict,omitempty" doc:"Whether each write is judged by the whole prefix afterwards. Only warn ends this mode."`
}

// KeySchemas is a list of schemas.
type KeySchemas struct {
	Schemas []KeySchema `json:"schemas"`
}

// FromSchemas returns the JSON form of schemas.
func FromSchemas(all []kv.Schema) KeySchemas {
	return KeySchemas{convertAll(all, func(s *kv.Schema) KeySchema { return KeySchema(*s) })}
}

// PlannedWrites contains the writes to check.
type PlannedWrites struct {
	Writes []PlannedWrite `json:"writes"`
}

// PlannedWrite is a write that a client wants to check against the schemas: a put, or the deletion
// of one key.
type PlannedWrite struct {
	_ struct{} `doc:"A put, or without a value the deletion of the key."`
	KeyName
	Value       *string `json:"value,omitempty"`
	ValueBase64 []byte  `json:"value_base64,omitempty" doc:"Replaces value if the value is not valid UTF-8."`
}

// FromWrites converts ops to JSON for a schema check. It keeps only the operations that a schema
// can reject: puts that set a value, and deletions of single keys.
func FromWrites(ops []kv.Op) PlannedWrites {
	all := []PlannedWrite{}
	for _, op := range ops {
		if value := keyName(op.Value); op.Kind == kv.OpPut && !op.IgnoreValue {
			all = append(all, PlannedWrite{KeyName: keyName(op.Key), Value: value.Key, ValueBase64: value.KeyBase64})
		} else if op.Kind == kv.OpDelete && len(op.End) == 0 {
			all = append(all, PlannedWrite{KeyName: keyName(op.Key)})
		}
	}
	return PlannedWrites{all}
}

// ToWrites is the inverse of [FromWrites].
func ToWrites(p *PlannedWrites) []kv.Op {
	return convertAll(p.Writes, func(w *PlannedWrite) kv.Op {
		if w.Value == nil && w.ValueBase64 == nil {
			return kv.Op{Kind: kv.OpDelete, Key: w.bytes()}
		}
		return kv.Op{Kind: kv.OpPut, Key: w.bytes(), Value: (&KeyName{w.Value, w.ValueBase64}).bytes()}
	})
}

// Violation is [kv.Violation] in JSON.
type Violation struct {
	Key         string `json:"key"`
	Rule        string `json:"rule" doc:"A keyword of JSON Schema."`
	Expected    string `json:"expected"`
	Warn        bool   `json:"warn" doc:"Whether the write would succeed nevertheless."`
	OptionalMap string `json:"optional_map,omitempty" doc:"For a required key: the prefix of an optional map with which it can be deleted."`
}

// Violations is a list of violations.
type Violations struct {
	Violations []Violation `json:"violations"`
}

// FromViolations returns the JSON form of schema violations, which describe writes that do not
// match the schema of a key prefix.
func FromViolations(all []kv.Violation) Violations {
	return Violations{convertAll(all, func(v *kv.Violation) Violation { return Violation(*v) })}
}
