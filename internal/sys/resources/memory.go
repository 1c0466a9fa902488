// Package resources describes the resources that a member and its server share: file descriptors
// and memory.
package resources

// ClientMemoryDivisor reserves 1/ClientMemoryDivisor of the memory limit for serving clients. The
// member keeps this amount free, and the server always lets clients use it.
const ClientMemoryDivisor = 8
