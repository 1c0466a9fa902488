// Package resources describes the resources that a member and its server share: file descriptors and memory.
package resources

// ClientMemoryDivisor divides the memory limit. The server always allows its clients to use the result,
// and the member keeps this much memory free for them.
const ClientMemoryDivisor = 8
