package wire

import (
	"net/http"
	"reflect"
	"strconv"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/kv"
)

const (
	lockPath = "/v1/locks/{name...}"
	lockName = "The name of the lock. It is the rest of the path, and can contain slashes."
	lockList = "The clients of each lock, in the order in which they acquire the lock."
	lockHeld = "The client holds the lock."
)

// MaxLockOwner is the maximum length in bytes of the query parameter "owner" in a lock request.
const MaxLockOwner = 256

// MaxLockValue is the maximum length in bytes of the query parameter "value" in a lock request.
const MaxLockValue = 4096

var (
	lockLease = Param{Name: "lease", Required: true, Description: "The lease in the response to POST."}
	lockValue = Param{
		Name: "value", Schema: "type: string, maxLength: " + strconv.Itoa(MaxLockValue),
		Description: "Publish this text as the leader of an election. The lock must be exclusive.",
	}
)

// The endpoints for locks.
var (
	ListLocks = Endpoint[None, Locks]{
		Method: http.MethodGet, Path: "/v1/locks",
		Summary: "List the locks and elections with their holders and waiting clients.",
		Result:  lockList,
		Params:  []Param{{Name: "prefix", Description: "Only locks whose name starts with this text."}},
	}
	GetLock = Endpoint[None, Locks]{
		Method: http.MethodGet, Path: lockPath, Wildcard: lockName, Events: true,
		Summary: "List the holders of a lock and the waiting clients.",
		Description: `With the parameter watch, the response is an event stream. Its events list only the holders:
at the start, and after a change of the holders or their values. It can skip a state that lasted briefly.`,
		Params: streamParams,
		Result: lockList,
	}
	AcquireLock = Endpoint[None, Lock]{
		Method: http.MethodPost, Path: lockPath, Wildcard: lockName, RequestID: true,
		Summary: "Acquire a lock.",
		Description: `The response has the status 409 if another client holds the lock. After a successful
response, the client must renew the lock before ttl_ms has passed, for example once
per third of this time. If the request fails while it waits, or the client disconnects,
the client loses its place in the queue. After a failure of the member, this takes about
10 seconds at most. If the client disconnects later, the lock is released after ttl_ms.

The lease in the response identifies the holder: every member accepts requests to renew
and to release the lock. To write only while the lock is held, send the field fence in the
header Concord-Fence.

With the parameter lease, the request can be repeated on any member. The client renews the
lease while it waits, and keeps its place after a timeout or a disconnection. To stop waiting,
it revokes the lease. Without lease, only a request that does not wait can have a request ID.`,
		Result: lockHeld,
		Params: []Param{
			{Name: "ttl", Example: "30s", Description: "Time after which the lock is released unless the client renews it; default 10s."},
			{Name: "wait", Example: "30s", Description: "Time to wait for the lock, at most 1h. Without it, the request does not wait."},
			{Name: "lease", Description: "Use this lease from POST /v1/leases instead of a new one. It excludes ttl."},
			lockValue,
			{Name: "shared", Schema: Flag, Description: "Share the lock with other clients that request a shared lock."},
			{Name: "slots", Schema: "type: integer, minimum: 1", Description: "Let this number of clients hold the lock at the same time."},
			{
				Name: "owner", Schema: "type: string, maxLength: " + strconv.Itoa(MaxLockOwner),
				Description: "Text that describes the client in lists; default: the header User-Agent.",
			},
		},
	}
	RenewLock = Endpoint[None, Lock]{
		Method: http.MethodPut, Path: lockPath, Wildcard: lockName, RequestID: true,
		Summary: "Renew a lock.",
		Description: `The lock is held for ttl_ms after the client has sent the request. The response has the
status 409 if the lock is lost.`,
		Result: lockHeld,
		Params: []Param{lockLease, lockValue},
	}
	ReleaseLock = Endpoint[None, ReleasedLock]{
		Method: http.MethodDelete, Path: lockPath, Wildcard: lockName, RequestID: true,
		Summary:     "Release a lock.",
		Description: "The member revokes the lease, which also deletes other keys that are attached to the lease.",
		Params:      []Param{lockLease, {Name: "keep-lease", Schema: Flag, Description: "Delete only the key of the lock."}},
	}
)

// Lock is a lock that the client holds.
type Lock struct {
	_         struct{}    `schema:"additionalProperties: false"`
	Name      string      `json:"name"`
	Key       string      `json:"key" doc:"A key that exists as long as the client holds the lock."`
	Token     kv.Revision `json:"token" doc:"The fencing token: the create revision of the key. Each later holder has a higher token."`
	Lease     string      `json:"lease" doc:"Identifies the holder in requests to renew and to release the lock."`
	TTLMillis int64       `json:"ttl_ms"`
	Fence     string      `json:"fence" doc:"The value of the header Concord-Fence for writes that need the lock."`
}

// ReleasedLock is the JSON response to a request that releases a lock.
type ReleasedLock struct {
	_        struct{} `schema:"additionalProperties: false"`
	Name     string   `json:"name"`
	Released bool     `json:"released"`
}

// Locks lists the clients of locks.
type Locks struct {
	_     struct{}     `schema:"additionalProperties: false"`
	Locks []LockClient `json:"locks"`
}

// LockClient is a client that holds a lock or waits for it.
type LockClient struct {
	coord.LockInfo
	Lease string `json:"lease"`
}

var lockTags = map[string]reflect.StructTag{
	"coord.LockInfo.Held":    `doc:"Whether the client holds the lock; otherwise it waits."`,
	"coord.LockInfo.Mode":    `schema:"enum: [exclusive, shared, slots]"`,
	"coord.LockInfo.Started": `doc:"When the client requested the lock. This and the next fields are missing for locks of etcd's clients."`,
	"coord.LockInfo.Info":    `doc:"JSON that the client has set."`,
	"coord.LockInfo.Value":   `doc:"The value of a candidate in an election."`,
}
