package kv

import (
	"context"
	"fmt"
	"strings"
)

const (
	// MaxTokenLimit is the highest value to which a limit in [TokenLimits] can be set.
	MaxTokenLimit = 1_000_000_000
	// MaxCallers is the maximum length of [CallerReport.Callers].
	MaxCallers = 1000
)

// TokenLimits contains the limits of one access token. They apply while authentication is enabled.
type TokenLimits struct {
	// Rate limits the requests per second of the token, and Watches limits the number of its
	// watches. Each member counts separately. These limits replace the member's general limits per
	// caller. 0 means that the general limit applies.
	Rate, Watches int64
	// Leases limits how many leases that were created with this token can exist in the cluster; 0
	// means no limit.
	Leases int64
	// Suspended makes all requests and watches fail with [ErrTokenSuspended].
	Suspended bool
}

// String describes the limits, as in "suspended, rate 100/s, leases 5". It returns "" for the zero
// value.
func (l TokenLimits) String() string {
	var parts []string
	if l.Suspended {
		parts = append(parts, "suspended")
	}
	add := func(format string, n int64) {
		if n != 0 {
			parts = append(parts, fmt.Sprintf(format, n))
		}
	}
	add("rate %d/s", l.Rate)
	add("watches %d", l.Watches)
	add("leases %d", l.Leases)
	return strings.Join(parts, ", ")
}

// TokenChange contains new values for [TokenLimits]. A nil field means no change.
type TokenChange struct {
	Rate, Watches, Leases *int64
	Suspended             *bool
}

// CallerUsage describes the load that one caller causes.
type CallerUsage struct {
	// Name is the [Caller.User]. For requests without valid credentials, it is "address:" and the
	// IP address.
	Name string
	// Requests counts the requests of the caller, including its messages on streams. Rejected
	// counts the requests that have failed because of a limit or a suspension. A member resets both
	// when it restarts, or when the caller has been inactive for an hour.
	Requests, Rejected int64
	// RequestRate and RejectedRate are per second, measured during about two seconds.
	RequestRate, RejectedRate float64
	Streams, Watches, Leases  int64
	Limits                    TokenLimits
	// Cost is nil if no member has reported it.
	Cost *CallerCost
}

// CallerCost describes the time and the data that the requests of one caller have cost; it is a
// part of a [CallerUsage].
type CallerCost struct {
	Seconds     float64          `json:"seconds_total" doc:"The time until the responses for keys and leases were ready."`
	SecondsRate float64          `json:"seconds_per_s"`
	Bytes       int64            `json:"bytes_total" doc:"The approximate size of the values that it has written, read and watched."`
	BytesRate   float64          `json:"bytes_per_s"`
	WatchLag    int64            `json:"watch_lag" doc:"The revisions that its slowest watch has not received."`
	Refusals    map[string]int64 `json:"refusals,omitempty" doc:"The refused requests, by the reason of their error."`
	Addresses   []string         `json:"addresses,omitempty" doc:"Up to 4 recent addresses per member."`
}

// CallerReport describes the load that each caller causes, summed over all members that have
// responded.
type CallerReport struct {
	// Callers starts with the busiest caller.
	Callers []CallerUsage
	// Truncated is true if there are more than [MaxCallers] callers.
	Truncated bool
	// Missing names the members that sent no statistics. This report does not include their load.
	Missing []string
}

// LeaseRules contains the settings of a cluster for leases.
type LeaseRules struct {
	// Protect restricts who may revoke a lease that has no keys: only the creator of the lease, or
	// a caller with the right [ManageCluster].
	Protect bool
}

// CallerAdmin reports how much load each client causes, and sets limits for clients.
type CallerAdmin interface {
	// Callers reports the load that each caller causes. It requires the [ReadTelemetry] right, and
	// works without a quorum.
	Callers(ctx context.Context) (CallerReport, error)
	// ChangeToken changes the limits of an access token. The caller needs the [ManageAuth]
	// privilege. Only a caller with the root role can change a root token. A token cannot suspend
	// itself. Possible errors include [ErrTokenNotFound] and [ErrLastRoot].
	ChangeToken(ctx context.Context, id TokenID, c TokenChange) (AccessToken, Header, error)
	// LeaseRules returns the settings for leases. The read is linearizable, and needs the right
	// [AnyUser].
	LeaseRules(ctx context.Context) (LeaseRules, error)
	// SetLeaseRules needs the right [ManageCluster].
	SetLeaseRules(ctx context.Context, r LeaseRules) error
}

// Errors about [TokenLimits].
var (
	// ErrTokenSuspended has the code Unavailable, so that long-running clients retry until the
	// token is resumed.
	ErrTokenSuspended = &Error{Code: Unavailable, Message: "an administrator has suspended this access token"}
	ErrTooManyLeases  = &Error{Code: ResourceExhausted, Message: "too many leases of this access token"}
)
