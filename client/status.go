package client

import (
	"context"
	"strconv"

	"github.com/concord-kv/concord/internal/api/wire"
)

// The types of [Client.ClusterStatus]. They are the JSON objects of GET /v1/cluster/status, whose fields
// api/openapi.yaml describes. Later versions can add fields.
type (
	// ClusterStatus describes a cluster and all its members. IDs are hexadecimal.
	ClusterStatus = wire.Status
	// ClusterHealth summarizes a ClusterStatus.
	ClusterHealth = wire.Health
	// ClusterAlarm is an active alarm.
	ClusterAlarm = wire.Alarm
	// ClusterBackups is the state of the scheduled backups.
	ClusterBackups = wire.Backups
	// ClusterZones describes how the voting members are spread over failure zones, such as data centers.
	ClusterZones = wire.Zones
	// ClusterZone is one zone of ClusterZones.
	ClusterZone = wire.Zone
	// MemberStatus is the status of one member. Report is nil if the member did not respond.
	MemberStatus = wire.MemberStatus
	// MemberInfo contains the ID, the name and the addresses of a member.
	MemberInfo = wire.Member
	// MemberReport is the status that a member reports about itself.
	MemberReport = wire.Report
	// MemberDisk is the state of the disk with the data directory.
	MemberDisk = wire.Disk
	// MemberMemory is the memory usage of a member.
	MemberMemory = wire.Memory
	// MemberCopy is the progress of a member that copies the data from the leader.
	MemberCopy = wire.Copy
	// MemberProblem is a health condition that a member does not meet.
	MemberProblem = wire.Problem
	// MemberLoad describes the load of a member: counters that have accumulated since its start, and gauges.
	MemberLoad = wire.Load
	// CallCounts counts the finished calls of a member's clients.
	CallCounts = wire.Calls
	// Latencies is a histogram of durations.
	Latencies = wire.Latencies
	// LatencyBucket is one bucket of Latencies.
	LatencyBucket = wire.Bucket
)

// ClusterStatus returns the health, the lag and the load of all members. The member that receives the request
// waits at most one second for the others, and needs no majority. If that member reports that the cluster does not
// serve requests, the client prefers the report of an endpoint that has a majority.
func (c *Client) ClusterStatus(ctx context.Context) (ClusterStatus, error) {
	status, err := send(ctx, c, &wire.GetStatus, wire.None{})
	if err == nil && !status.Health.Serving && len(c.endpoints()) > 1 {
		limited, cancel := context.WithTimeout(ctx, 2*c.patience(ctx))
		defer cancel()
		if other := c.betterThan(limited, c.current.Load()); other != nil {
			c.current.Store(other)
			if better, err := send(ctx, c, &wire.GetStatus, wire.None{}); err == nil {
				status = better
			}
		}
	}
	cluster, _ := strconv.ParseUint(status.Cluster, 16, 64) // 0 after an error
	c.members.observe(cluster)
	return status, err
}

// MemberLevel returns the highest feature level that the programs of all members support; see [kv.Member.Level].
func (c *Client) MemberLevel(ctx context.Context) (uint32, error) {
	status, err := c.ClusterStatus(ctx)
	lowest := uint32(0)
	for _, m := range status.Members {
		if m.Name == "" { // the member has not started yet
			continue
		}
		level := max(m.FeatureLevel, 1)
		if lowest == 0 || level < lowest {
			lowest = level
		}
	}
	return lowest, err
}
