package concord

import (
	"context"
	"time"

	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/internal/sys/logqueue"
	"github.com/concord-kv/concord/kv"
)

// DiscoveredProcess is a process that [Discover] found.
type DiscoveredProcess struct {
	// Cluster is the name of the cluster that the process belongs to.
	Cluster string
	// Stranger explains why the process does not belong to the cluster that [Discover] searched
	// for. It is empty for a process of that cluster. If Stranger is set, all other fields except
	// Cluster, From and Source are empty.
	Stranger string
	// Member and Name identify the process. ClusterID is 0 until the process belongs to
	// a cluster.
	Member                 kv.MemberID
	Name                   string
	ClusterID              kv.ClusterID
	PeerAddrs, ClientAddrs []string
	Version                string
	// From is the address of the process. Source is how it was found: multicast4,
	// multicast6 or seeds.
	From, Source string
}

// DiscoveryResult is the result of [Discover].
type DiscoveryResult struct {
	// Neighbours are the processes found, sorted by member ID, with processes of other
	// clusters last.
	Neighbours []DiscoveredProcess
	// Problems describe errors, such as seed addresses without an answer, and conflicts,
	// such as two clusters with the same name.
	Problems []string
}

// Discover searches for processes of a cluster for the duration d, without becoming a
// member. The options are [Cluster] and [Secret], as for [Open]. Without options, it finds
// only the names of clusters. If ctx ends early, Discover returns the processes found so
// far and no error.
func Discover(ctx context.Context, d time.Duration, opts ...Option) (DiscoveryResult, error) {
	cfg := newConfig("", opts).Config
	cfg.Logger = logqueue.Wrap(cfg.Logger)
	defer logqueue.Flush(cfg.Logger)
	found, err := member.Discover(ctx, d, cfg)
	if err != nil {
		return DiscoveryResult{}, err
	}
	out := DiscoveryResult{Problems: found.Problems}
	for _, p := range found.Processes {
		out.Neighbours = append(out.Neighbours, DiscoveredProcess(p))
	}
	return out, nil
}
