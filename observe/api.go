package observe

import "time"

// Op is the type of a call, such as a put or a range read.
type Op uint8

// The operations. A write is classified by its content:
//
//   - OpPut and OpDelete write one key without a condition.
//   - OpPutIf and OpDeleteIf write one key with a condition and change nothing if
//     it is false.
//   - OpPutMany and OpDeleteMany write several keys without a condition.
//   - OpTxn is any other write.
//
// OpGet reads one key, OpRange a range, and OpGetMany several individual keys.
const (
	OpPut Op = iota + 1
	OpPutIf
	OpPutMany
	OpDelete
	OpDeleteIf
	OpDeleteMany
	OpGet
	OpGetMany
	OpRange
	OpTxn
	OpWatch
	OpCompact
	OpLeaseGrant
	OpLeaseKeepAlive
	OpLeaseRevoke
	OpLeaseTTL
	OpLeases
	OpAuthenticate
	OpAuth
	OpMember
	OpSnapshot
)

var apiNames = [...]string{
	"", "api.put", "api.put_if", "api.put_many", "api.delete", "api.delete_if", "api.delete_many",
	"api.get", "api.get_many", "api.range", "api.txn", "api.watch", "api.compact",
	"api.lease_grant", "api.lease_keep_alive", "api.lease_revoke", "api.lease_ttl", "api.leases",
	"api.authenticate", "api.auth", "api.member", "api.snapshot",
}

// OpCount is the number of [Op] constants. They are numbered from 1 to OpCount.
const OpCount = int(OpSnapshot)

// String returns the name of the operation, as in "put".
func (o Op) String() string {
	if name := nameOf(apiNames[:], o); name != "" {
		return name[len("api."):]
	}
	return "unknown"
}

// API is an event that describes a finished call to the member. The caller is the program that
// embeds the member, or a client of the member's server.
type API struct {
	Op Op
	// Level is the level of a read: "strong", "leader" or "eventual". It is empty for a write.
	Level string
	// Result is "ok" or the name of the error's kv.Code, as in "permission denied".
	Result string
	// Start is the time at which the call began. Duration is the time until its result; for a
	// watch, until the watch was established.
	Start    time.Time
	Duration time.Duration
	// Phases says when each step of a write ended. It is set only if this member has applied the
	// write.
	Phases Phases
	// Keys is the number of operations of a write, or the number of keys that a read returned.
	Keys int
	// Bytes is the size of the keys and values of the request.
	Bytes int64
	// Revision is the revision in the response, or 0 if the response has none.
	Revision int64
	// HasTTL is true for a put with a TTL or a lease. HasCondition is true for a request with
	// a comparison.
	HasTTL, HasCondition bool
	// Trace is the trace that [WithTrace] added to the context of the call.
	Trace Trace
}

func (e API) Name() string { return nameOf(apiNames[:], e.Op) }

// Phases holds the time from the start of a write to the end of each of its phases, in order. 0
// means unknown.
//
// Writes in the same log entry share all times except Answered.
type Phases struct {
	// Queued is the time until the write left this member's queue, to be appended to the log or
	// sent to the leader.
	Queued time.Duration
	// Logged: the entry is durable on this member.
	Logged time.Duration
	// Committed: this member received the information that a majority has stored the entry.
	Committed time.Duration
	// Applied: this member has applied the entry.
	Applied time.Duration
	// Answered is the time from the start of the call until the caller received the result.
	Answered time.Duration
}
