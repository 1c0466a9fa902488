// Package memshare defines the part of the memory limit on which a member and its server must agree.
// Neither of them may import the other.
package memshare

// Clients is a divisor of the memory limit. The server always allows its clients to use 1/Clients
// of the limit, and the member keeps this much memory free for them.
const Clients = 8
