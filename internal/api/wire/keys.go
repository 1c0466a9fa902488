package wire

import (
	"encoding/json"
	"net/http"

	"github.com/concord-kv/concord/kv"
)

// These key endpoints use JSON bodies. The routes for raw values and streams are described in
// api/internal/generate/keys.yaml.
var (
	Txn = Endpoint[Transaction, TxnResult]{
		Method: http.MethodPost, Path: "/v1/txn", RequestID: true, Fence: true,
		Summary: "Execute several operations at one revision if all conditions are true.",
		Description: `If a condition is false, the operations in else are executed. Without else, the
response then has the status 412, and nothing is done.`,
		Example:  `{"if": [{"key": "a", "mod_revision": 17}], "then": [{"put": "a", "value": "1"}, {"delete": "b"}]}`,
		Failures: map[int]string{http.StatusPreconditionFailed: "A condition is false. Nothing was done."},
	}
	GetRevision = Endpoint[None, Revision]{
		Method: http.MethodGet, Path: "/v1/revision",
		Summary:     "Get the revision that the store had at a time.",
		Description: "Use the result as the parameter rev, so that several requests read the same state.",
		Params: []Param{{
			Name: "at", Required: true,
			Description: "A duration before now, as in 90s, or a time, as in 2026-01-31T12:00:00Z. The revision can be a few seconds older.",
		}},
	}
)

// Revision is a revision of the store.
type Revision struct {
	_        struct{}    `schema:"additionalProperties: false"`
	Revision kv.Revision `json:"revision"`
}

// Key describes the JSON form of a key and its value. The server writes the same JSON without this
// struct, so that it can send large values in parts.
type Key struct {
	_              struct{}    `doc:"A key. Keys and values that are not valid UTF-8 use the fields with _base64."`
	Key            *string     `json:"key,omitempty"`
	KeyBase64      string      `json:"key_base64,omitempty"`
	Value          *string     `json:"value,omitempty"`
	ValueBase64    string      `json:"value_base64,omitempty"`
	CreateRevision kv.Revision `json:"create_revision,omitempty" doc:"The revision of the put that created the key."`
	ModRevision    kv.Revision `json:"mod_revision" doc:"The revision of the last change."`
	Version        int64       `json:"version,omitempty" doc:"The number of puts since the key was created."`
	Lease          string      `json:"lease,omitempty" doc:"The hexadecimal ID of the lease."`
	TTLMillis      int64       `json:"ttl_ms,omitempty" doc:"The remaining time of the key's own TTL."`
}

// ListItem is an element of a list of keys: either a single key, or a group of keys with a common
// prefix. Both cases share one type, so that generated clients can read the fields without a cast.
type ListItem struct {
	_ struct{} `doc:"A key or, with delimiter, several keys with the same prefix." schema:"additionalProperties: false, dependentRequired: {key: [mod_revision], key_base64: [mod_revision], prefix: [count], prefix_base64: [count]}"`
	*Key
	Prefix       string `json:"prefix,omitempty"`
	PrefixBase64 string `json:"prefix_base64,omitempty"`
	Count        int64  `json:"count,omitempty" doc:"The number of keys with the prefix."`
	ValueBytes   int64  `json:"value_bytes,omitempty" doc:"With sizes: the total size of the values."`
}

// ValueType is the media type of a [Value]. A PUT stores a body of any other type as it is.
const ValueType = "application/vnd.concord.value+json"

// Value is the body of a PUT from a client that can only send JSON.
type Value struct {
	_           struct{} `doc:"The value of a key, as text or in base64." schema:"additionalProperties: false"`
	Value       *string  `json:"value,omitempty"`
	ValueBase64 *string  `json:"value_base64,omitempty"`
}

// Transaction contains conditions, the operations to execute if all of them are true, and the
// operations to execute otherwise.
type Transaction struct {
	_    struct{}    `schema:"additionalProperties: false"`
	If   []Condition `json:"if,omitempty" doc:"All conditions must be true."`
	Then []Operation `json:"then,omitempty" doc:"The operations if all conditions are true."`
	Else []Operation `json:"else,omitempty" doc:"The operations if a condition is false."`
}

// Condition describes the expected state of a key, such as its value or version. The condition
// holds if the key has all given properties.
type Condition struct {
	_              struct{}        `doc:"The key must have all these properties." schema:"additionalProperties: false"`
	Key            *string         `json:"key,omitempty"`
	KeyBase64      string          `json:"key_base64,omitempty"`
	Exists         *bool           `json:"exists,omitempty" input:"nonnull"`
	Value          json.RawMessage `json:"value,omitempty" doc:"The value. A string is text; any other JSON value is compared as it is written."`
	ValueBase64    *string         `json:"value_base64,omitempty" input:"nonnull"`
	ModRevision    *int64          `json:"mod_revision,omitempty" input:"nonnull" doc:"0 means that the key does not exist."`
	CreateRevision *int64          `json:"create_revision,omitempty" input:"nonnull"`
	Version        *int64          `json:"version,omitempty" input:"nonnull"`
}

// Operation is one operation of a transaction.
type Operation struct {
	_                  struct{}        `doc:"One of put, get, get_prefix, delete and delete_prefix, with the key or the prefix. Keys that are not valid UTF-8 use the fields with _base64." schema:"additionalProperties: false"`
	Put                *string         `json:"put,omitempty"`
	PutBase64          string          `json:"put_base64,omitempty"`
	Get                *string         `json:"get,omitempty"`
	GetBase64          string          `json:"get_base64,omitempty"`
	GetPrefix          *string         `json:"get_prefix,omitempty"`
	GetPrefixBase64    string          `json:"get_prefix_base64,omitempty"`
	Delete             *string         `json:"delete,omitempty"`
	DeleteBase64       string          `json:"delete_base64,omitempty"`
	DeletePrefix       *string         `json:"delete_prefix,omitempty"`
	DeletePrefixBase64 string          `json:"delete_prefix_base64,omitempty"`
	Value              json.RawMessage `json:"value,omitempty" doc:"The value of a put. A string is text; any other JSON value is stored as it is written."`
	ValueBase64        *string         `json:"value_base64,omitempty"`
	TTL                json.RawMessage `json:"ttl,omitempty" input:"nonzero" doc:"Delete the key after this time, as in 30s. A number means seconds." schema:"type: [string, number]"`
	Lease              string          `json:"lease,omitempty" doc:"The hexadecimal ID of a lease."`
}

// TxnResult is the result of a transaction.
type TxnResult struct {
	_         struct{}    `schema:"additionalProperties: false"`
	Succeeded bool        `json:"succeeded" doc:"Whether all conditions were true."`
	Results   []OpResult  `json:"results" doc:"The result of each operation."`
	Revision  kv.Revision `json:"revision"`
}

// OpResult is the result of one operation. It is empty for a put.
type OpResult struct {
	_       struct{} `schema:"additionalProperties: false"`
	Deleted *int64   `json:"deleted,omitempty" doc:"The number of deleted keys."`
	Keys    []Key    `json:"keys,omitempty" schema:"items: {unevaluatedProperties: false}"`
}
