package wire

import "net/http"

// Limits of a list of leases.
const (
	// MaxLeases is the maximum number of leases in a response.
	MaxLeases = 200
	// MaxLeaseKeys is the maximum number of listed keys of a lease.
	MaxLeaseKeys = 10
)

// The endpoints for leases.
var (
	ListLeases = Endpoint[None, Leases]{
		Method: http.MethodGet, Path: "/v1/leases",
		Summary:     "List up to 200 leases in the order of their IDs.",
		Description: "The caller needs the permission to read the keys of all leases.",
		Params:      []Param{{Name: "start-after", Description: "List only leases with a higher ID than this hexadecimal ID."}},
	}
	RevokeLease = Endpoint[None, Revision]{
		Method: http.MethodDelete, Path: "/v1/leases/{name}", Wildcard: "The hexadecimal ID of the lease.",
		Summary:     "Revoke a lease, and delete its keys.",
		Description: "The caller needs the permission to write these keys.",
	}
)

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
}

// LeaseKey is a key that is attached to a lease.
type LeaseKey struct {
	Key       *string `json:"key,omitempty"`
	KeyBase64 string  `json:"key_base64,omitempty"`
}
