//go:build race

package cost

// slowdown allows for the race detector, which also makes each sync.Pool drop objects.
const slowdown = 20
