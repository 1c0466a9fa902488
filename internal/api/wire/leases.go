package wire

import (
	"net/http"

	"github.com/concord-kv/concord/kv"
)

// Limits of a list of leases.
const (
	// MaxLeases is the maximum number of leases in a response.
	MaxLeases = 200
	// MaxLeaseKeys is the maximum number of attached keys that a response lists for one lease.
	MaxLeaseKeys = 10
)

const leasePath, leaseName = "/v1/leases/{name}", "The hexadecimal ID of the lease."

// The endpoints for leases.
var (
	ListLeases = Endpoint[None, Leases]{
		Method: http.MethodGet, Path: "/v1/leases",
		Summary:     "List up to 200 leases in the order of their IDs.",
		Description: "The caller needs the permission to read the keys of all leases.",
		Params: []Param{
			{Name: "start-after", Description: "List only leases with a higher ID than this hexadecimal ID."},
			{Name: "contains", Description: "Only leases with this text in their ID, creator or keys, in any letter case. A page can be empty."},
		},
	}
	RevokeLease = Endpoint[None, Revision]{
		Method: http.MethodDelete, Path: leasePath, Wildcard: leaseName,
		Summary:     "Revoke a lease, and delete its keys.",
		Description: "The caller needs the permission to write these keys.",
	}
	GrantLease = Endpoint[None, GrantedLease]{
		Method: http.MethodPost, Path: "/v1/leases",
		Summary:     "Grant a lease.",
		Description: "A request with an ID can be repeated: if the lease exists with the same TTL, the request renews it.",
		Params: []Param{
			{Name: "ttl", Required: true, Example: "10s", Description: "Time after which the lease expires unless the client renews it."},
			{Name: "id", Description: "A random hexadecimal ID from 1 to 7fffffffffffffff. By default, the member chooses it."},
		},
	}
	GetLease = Endpoint[None, Lease]{
		Method: http.MethodGet, Path: leasePath, Wildcard: leaseName,
		Summary:     "Get the remaining time and the first keys of a lease.",
		Description: "The caller needs the permission to read its keys.",
	}
	RenewLease = Endpoint[None, GrantedLease]{
		Method: http.MethodPut, Path: leasePath, Wildcard: leaseName,
		Summary:     "Renew a lease.",
		Description: "The caller needs the permission to write its keys.",
	}
)

// GrantedLease is a lease that a request has granted or renewed.
type GrantedLease struct {
	ID        string `json:"id"`
	TTLMillis int64  `json:"ttl_ms" doc:"The lease does not expire earlier than this time after the client has sent the request."`
}

// FromRenewal returns the JSON form of a lease that was just granted or renewed.
func FromRenewal(l kv.LeaseResult) GrantedLease {
	return GrantedLease{ID: l.ID.String(), TTLMillis: l.TTL.Milliseconds()}
}

// Leases is a page of the list of leases.
type Leases struct {
	Leases []Lease `json:"leases"`
	Count  int     `json:"count" doc:"The number of leases on all pages."`
	Next   string  `json:"next,omitempty" doc:"The parameter start-after for the next page; missing on the last page."`
}

// Lease is a lease with its first keys.
type Lease struct {
	ID         string     `json:"id"`
	TTLMillis  int64      `json:"ttl_ms" doc:"The TTL with which the lease was granted."`
	LeftMillis int64      `json:"left_ms"`
	KeyCount   int        `json:"key_count"`
	Keys       []LeaseKey `json:"keys" doc:"The first ten keys."`
	Internal   bool       `json:"internal,omitempty" doc:"All keys belong to queues or are below _concord/, as those of services."`
	Creator    string     `json:"creator,omitempty" doc:"The user that has granted the lease, or token:NAME. Missing if it is unknown."`
}

// LeaseKey is a key that is attached to a lease.
type LeaseKey struct {
	Key       *string `json:"key,omitempty"`
	KeyBase64 string  `json:"key_base64,omitempty"`
}
