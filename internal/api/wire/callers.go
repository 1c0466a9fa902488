package wire

import (
	"net/http"

	"github.com/concord-kv/concord/kv"
)

// The endpoints that report and limit callers.
var (
	ListCallers = Endpoint[None, Callers]{
		Method: http.MethodGet, Path: "/v1/cluster/callers", Right: kv.ReadTelemetry,
		Summary: "List the load that each token and user causes on all members.",
	}
	ChangeToken = Endpoint[TokenChange, ChangedToken]{
		Method: http.MethodPatch, Path: RevokeToken.Path, Wildcard: RevokeToken.Wildcard, Right: kv.ManageAuth,
		Summary:     "Change the limits of an access token, or suspend or resume it.",
		Description: "Missing fields keep their values.",
		Example:     `{"rate":100}`,
	}
	GetLeaseRules = Endpoint[None, LeaseRules]{
		Method: http.MethodGet, Path: "/v1/cluster/leases", Right: kv.AnyUser,
		Summary: "Get the settings for leases (linearizable read).",
	}
	ChangeLeaseRules = Endpoint[LeaseRulesChange, LeaseRules]{
		Method: http.MethodPut, Path: GetLeaseRules.Path, Right: kv.ManageCluster,
		Summary:     "Change the settings for leases.",
		Description: ChangeToken.Description,
		Example:     `{"protect":true}`,
	}
)

// TokenLimits is the JSON form of [kv.TokenLimits].
type TokenLimits struct {
	Rate      int64 `json:"rate" doc:"Requests per second on each member; 0 means the limit of the member."`
	Watches   int64 `json:"watches" doc:"Watches on each member; 0 means the limit of the member."`
	Leases    int64 `json:"leases" doc:"Leases in the cluster; 0 means no limit."`
	Suspended bool  `json:"suspended"`
}

func fromTokenLimits(l kv.TokenLimits) *TokenLimits {
	if l == (kv.TokenLimits{}) {
		return nil
	}
	return new(TokenLimits(l))
}

func toTokenLimits(l *TokenLimits) kv.TokenLimits {
	if l == nil {
		return kv.TokenLimits{}
	}
	return kv.TokenLimits(*l)
}

// TokenChange is the JSON form of [kv.TokenChange].
type TokenChange struct {
	Rate      *int64 `json:"rate,omitempty" input:"zero" doc:"Requests per second on each member; 0 removes the limit of the token."`
	Watches   *int64 `json:"watches,omitempty" input:"zero" doc:"Watches on each member; 0 removes the limit of the token."`
	Leases    *int64 `json:"leases,omitempty" input:"zero" doc:"Leases in the cluster; 0 removes the limit."`
	Suspended *bool  `json:"suspended,omitempty" doc:"true suspends the token, and false resumes it."`
}

// ChangedToken is an access token after a change.
type ChangedToken struct {
	Token Token `json:"token"`
	Header
}

// LeaseRules is the JSON form of [kv.LeaseRules].
type LeaseRules struct {
	Protect bool `json:"protect" doc:"Only its creator or an administrator can revoke a lease without keys."`
}

// LeaseRulesChange is the request body of [ChangeLeaseRules], which changes the cluster's settings
// for leases.
type LeaseRulesChange struct {
	Protect *bool `json:"protect,omitempty"`
}

// Callers is the JSON form of [kv.CallerReport].
type Callers struct {
	Callers   []CallerUsage `json:"callers" doc:"Up to 1,000 callers, starting with the busiest one."`
	Truncated bool          `json:"truncated" doc:"There are more callers."`
	Missing   []string      `json:"missing_members" doc:"The members whose requests, streams and watches are not included."`
}

// CallerUsage is the JSON form of [kv.CallerUsage].
type CallerUsage struct {
	Name         string         `json:"name" doc:"A user, token:NAME, or address:IP for requests without valid credentials."`
	Requests     int64          `json:"requests_total" doc:"A member resets its totals when it restarts, or when the caller has been inactive for an hour."`
	Rejected     int64          `json:"rejected_total" doc:"Requests that have failed because of a limit or a suspension."`
	RequestRate  float64        `json:"requests_per_s"`
	RejectedRate float64        `json:"rejected_per_s"`
	Streams      int64          `json:"streams"`
	Watches      int64          `json:"watches"`
	Leases       int64          `json:"leases"`
	Limits       *TokenLimits   `json:"limits,omitempty"`
	Cost         *kv.CallerCost `json:"cost,omitempty"`
}

// FromCallers returns the JSON form of a report.
func FromCallers(r kv.CallerReport) Callers {
	out := Callers{Callers: make([]CallerUsage, len(r.Callers)), Truncated: r.Truncated, Missing: append([]string{}, r.Missing...)}
	for i, c := range r.Callers {
		out.Callers[i] = CallerUsage{
			c.Name, c.Requests, c.Rejected, c.RequestRate, c.RejectedRate, c.Streams, c.Watches, c.Leases, fromTokenLimits(c.Limits), c.Cost,
		}
	}
	return out
}

// ToCallers is the inverse of [FromCallers].
func ToCallers(r Callers) kv.CallerReport {
	out := kv.CallerReport{Truncated: r.Truncated, Missing: r.Missing}
	for _, c := range r.Callers {
		out.Callers = append(out.Callers, kv.CallerUsage{
			Name: c.Name, Requests: c.Requests, Rejected: c.Rejected, RequestRate: c.RequestRate, RejectedRate: c.RejectedRate,
			Streams: c.Streams, Watches: c.Watches, Leases: c.Leases, Limits: toTokenLimits(c.Limits), Cost: c.Cost,
		})
	}
	return out
}
