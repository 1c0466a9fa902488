package concord

import (
	"context"
	"time"
)

// Neighbour is the old name of DiscoveredProcess.
//
// Deprecated: use [DiscoveredProcess].
type Neighbour = DiscoveredProcess

// Surroundings is the old name of DiscoveryResult.
//
// Deprecated: use [DiscoveryResult].
type Surroundings = DiscoveryResult

// Survey is the old name of Discover.
//
// Deprecated: use [Discover].
func Survey(ctx context.Context, d time.Duration, opts ...Option) (Surroundings, error) {
	return Discover(ctx, d, opts...)
}

// Group is the old name of ClusterToken.
//
// Deprecated: use [ClusterToken].
func Group(name string) Option { return ClusterToken(name) }

// ByHand is the old name of OperatorManaged.
//
// Deprecated: use [OperatorManaged].
func ByHand() Option { return OperatorManaged() }

// Reserved is the old name of JoinExisting.
//
// Deprecated: use [JoinExisting].
func Reserved() Option { return JoinExisting() }

// Ballast excludes the given number of bytes from [MemoryLimit]. It is for programs with a heap
// ballast: a large, unused allocation that makes the garbage collector run less often.
//
// Deprecated: set GOGC or call [runtime/debug.SetGCPercent] instead.
func Ballast(bytes int64) Option { return func(c *config) { c.Ballast = bytes } }
