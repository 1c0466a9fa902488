// Package dnsapi is the DNS server for service discovery. The server is authoritative for its
// domains, responds from the memory of a Source, and does not support recursion.
//
// The server resolves these names, without regard to the case of ASCII letters:
//
//	NAME.service.DOMAIN          A, AAAA and SRV records of a service
//	TAG.NAME.service.DOMAIN      the same records, only for the endpoints with the tag
//	_NAME._tcp.service.DOMAIN    the form of RFC 2782; the label "service" is optional
//	_NAME._TAG.service.DOMAIN    the same form with a tag
//	MEMBER.node.DOMAIN           addresses of a member; "member" can replace "node"
//	HEX.addr.DOMAIN              the target of an SRV record: an IP address in hexadecimal
//	DOMAIN                       SOA and NS records
//
// The label of [Config.Datacenter] is optional before DOMAIN. The server also
// returns PTR records for the addresses of instances and members. The server refuses queries for
// other addresses, because another server owns the reverse zones.
package dnsapi

import "net/netip"

// Endpoint is the network address of a service instance or of a cluster member.
type Endpoint struct {
	Addr netip.Addr
	// Host is a DNS name. The server uses Host only if Addr is not valid.
	Host         string
	Port, Weight uint16
	Tags         []string
}

// Service is the state of a service at one time. A Service must not change after a Source has
// returned it. The server builds an index for each Service, so a Source should return the
// same pointer until the service changes.
type Service struct {
	// Endpoints are the addresses that DNS responses contain; empty if all instances are down.
	Endpoints []Endpoint
	// MassFailure means that most instances failed within seconds. Endpoints then contains the
	// instances that were healthy before these failures.
	MassFailure bool
}

// Member is a member of the cluster.
type Member struct {
	Name      string
	Endpoints []Endpoint
}

// Source provides the data for responses. Its methods must be safe for concurrent use, and must
// not wait for the network or the disk. The server does not modify the results.
type Source interface {
	// Initialized reports whether the member has received the data of its cluster. Until then, the
	// server responds with SERVFAIL. After Initialized has returned true once, the server does not
	// call it again.
	Initialized() bool
	// Loaded reports whether the Source can provide its data at the moment. If not, the server
	// responds with SERVFAIL.
	Loaded() bool
	// Current reports whether the member is receiving the changes of its cluster. If not, its data
	// may be outdated, and the DNS server delays its responses.
	Current() bool
	// Service returns the service with the given name, which must be in lower case. It returns nil
	// if the service does not exist.
	Service(name string) *Service
	// ServicesAt returns the names of the services that have an instance at addr.
	ServicesAt(addr netip.Addr) []string
	// Members returns the members of the cluster.
	Members() []Member
}
