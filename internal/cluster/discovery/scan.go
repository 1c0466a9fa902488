package discovery

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// ScanResult is the result of [Scan].
type ScanResult struct {
	// Processes are the processes of the cluster, ordered by ID.
	Processes []Process
	// Foreign are the processes of other clusters.
	Foreign []ForeignProcess
	// Conflicts are pairs of processes that cannot be members of the same cluster.
	Conflicts []Conflict
	// Problems are the failures during the scan: seed addresses that do not respond or reject the
	// query, unknown host names, interfaces without multicast.
	Problems []Problem
}

// Scan searches for Concord processes in the network for the duration d. It does not join a
// cluster, and it also works on a machine on which members are running. Scan ignores cfg.Self,
// cfg.Handler and cfg.Gossip. Without cfg.Cluster and cfg.BeaconKey, Scan finds only cluster names.
// If ctx ends early, Scan returns the results so far and no error.
func Scan(ctx context.Context, cfg Config, d time.Duration) (ScanResult, error) {
	if !isPrintable(cfg.Cluster) {
		return ScanResult{}, fmt.Errorf("invalid cluster name %q: must be at most %d bytes of printable text", cfg.Cluster, MaxName)
	}
	if (cfg.Cluster == "") != (cfg.BeaconKey == nil) {
		return ScanResult{}, errors.New("to search for clusters in the network, set both the cluster name and the cluster secret, " +
			"or neither of them")
	}
	cfg.Self = nil
	cfg.Handler = nil
	found, err := newDiscovery(cfg, multicastSources, seedSources)
	if err != nil {
		return ScanResult{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	err = found.Run(ctx)
	return ScanResult{
		Processes: found.Processes(),
		Foreign:   found.Foreign(),
		Conflicts: found.registry.listConflicts(),
		Problems:  found.Problems(),
	}, err
}
