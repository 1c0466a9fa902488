// Package backups tests and measures scheduled backups with real processes. The tests need the
// build tag netns, root and iproute2, because they run in a network namespace that has only
// loopback.
package backups
