package member

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/concord-kv/concord/internal/cluster/discovery"
	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/kv"
)

// DiscoveredProcess is a process that [Discover] found. Package concord documents the fields.
type DiscoveredProcess struct {
	Cluster                string
	Stranger               string
	Member                 kv.MemberID
	Name                   string
	ClusterID              kv.ClusterID
	PeerAddrs, ClientAddrs []string
	Version                string
	From, Source           string
}

// DiscoveryResult is the result of [Discover].
type DiscoveryResult struct {
	Processes []DiscoveredProcess
	Problems  []string
}

// Discover searches for processes of the cluster that cfg describes, for the duration d and without
// becoming a member. If ctx ends early, it returns the processes found so far and no error.
func Discover(ctx context.Context, d time.Duration, cfg Config) (DiscoveryResult, error) {
	if cfg.Cluster.Name == "" && cfg.Cluster.Secret != "" {
		return DiscoveryResult{}, kv.Errorf(kv.InvalidArgument, "a secret is set, but no cluster name")
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	cfg.Limits = cfg.Limits.WithDefaults()
	n := newNode(cfg)
	defer n.resolver.Close()
	if err := errors.Join(n.cfg.validateCluster(), n.initSecurity()); err != nil {
		return DiscoveryResult{}, err
	}
	n.transport = n.newTransport(memberfile.File{ID: membership.RandomID()}, nil, nil) // for calls only
	found, err := discovery.Scan(ctx, n.discoveryConfig(), d)
	if err != nil && !errors.Is(err, context.Canceled) && !errors.Is(err, context.DeadlineExceeded) {
		return DiscoveryResult{}, kv.Errorf(kv.InvalidArgument, "%w", err)
	}
	return discoveryResult(&found), nil
}

func discoveryResult(r *discovery.ScanResult) (out DiscoveryResult) {
	for _, p := range r.Processes {
		out.Processes = append(out.Processes, DiscoveredProcess{
			Cluster: p.Cluster, Member: kv.MemberID(p.ID), Name: p.Name, ClusterID: kv.ClusterID(p.ClusterID),
			PeerAddrs: p.PeerAddrs, ClientAddrs: p.ClientAddrs, Version: p.Version, From: p.From, Source: p.Source,
		})
	}
	for _, p := range r.Foreign {
		out.Processes = append(out.Processes, DiscoveredProcess{Cluster: p.Cluster, Stranger: string(p.Reason), From: p.Addr, Source: p.Source})
	}
	for _, c := range r.Conflicts {
		out.Problems = append(out.Problems,
			fmt.Sprintf("%s: %s (%v) and %s (%v)", c.Kind, c.A.Name, kv.ClusterID(c.A.ClusterID), c.B.Name, kv.ClusterID(c.B.ClusterID)))
	}
	for _, p := range r.Problems {
		source := p.Source
		reason := p.Err.Error()
		if p.Target != "" {
			source += " " + p.Target
		}
		out.Problems = append(out.Problems, source+": "+reason)
	}
	return out
}
