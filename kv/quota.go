package kv

import "context"

// Limits of quotas and schemas.
const (
	// MaxQuotas and MaxSchemas are the maximum numbers of quotas and of schemas in a cluster.
	MaxQuotas  = 10_000
	MaxSchemas = 10_000
	// MaxRulePrefix is the maximum length of the prefix of a quota or a schema, in bytes.
	MaxRulePrefix = 256
)

// Errors of quotas.
var (
	// ErrQuotaExceeded: a transaction would take a prefix above its [Quota], and has changed
	// nothing.
	ErrQuotaExceeded = &Error{Code: ResourceExhausted, Message: "quota exceeded", Err: ErrNoSpace}
	ErrQuotaNotFound = &Error{Code: NotFound, Message: "this prefix has no quota"}
)

// Quota limits the number and the total size of the keys under a prefix. Old revisions do not
// count.
type Quota struct {
	Prefix string
	// MaxBytes limits the total length of the keys and values, and MaxKeys their number. 0 means no
	// limit.
	MaxBytes, MaxKeys int64
	// Bytes and Keys are the current size and number of the keys. They can exceed the limits, for
	// example after a limit was lowered.
	Bytes, Keys int64
}

// Used returns the larger of Bytes/MaxBytes and Keys/MaxKeys. It ignores a limit of 0.
func (q Quota) Used() (fraction float64) {
	if q.MaxBytes > 0 {
		fraction = float64(q.Bytes) / float64(q.MaxBytes)
	}
	if q.MaxKeys > 0 {
		fraction = max(fraction, float64(q.Keys)/float64(q.MaxKeys))
	}
	return fraction
}

// QuotaChange creates or changes a [Quota]. Nil fields keep their values. At least one limit must
// remain.
type QuotaChange struct {
	Prefix            string
	MaxBytes, MaxKeys *int64
}

// QuotaAdmin manages quotas. Changes need the [ManageCluster] right.
type QuotaAdmin interface {
	// Quotas returns the quotas, sorted by prefix. A caller without the right [ManageCluster] sees
	// only the quotas of prefixes in which it has a permission. The read is linearizable.
	Quotas(ctx context.Context) ([]Quota, error)
	// SetQuota creates or changes a quota. Quotas cannot be nested: SetQuota fails if the prefix
	// lies inside the prefix of another quota, or the reverse.
	SetQuota(ctx context.Context, c QuotaChange) (Quota, error)
	// RemoveQuota removes the quota of a prefix. It returns [ErrQuotaNotFound] unless exactly this
	// prefix has a quota.
	RemoveQuota(ctx context.Context, prefix string) error
}
