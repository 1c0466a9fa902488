// Package resources describes the resources that a member and its server share: file descriptors and memory.
package resources

// ClientMemoryDivisor defines the memory that is reserved for clients: the memory limit divided by this
// number. The server always allows its clients to use this amount, and the member keeps it free for them.
const ClientMemoryDivisor = 8
