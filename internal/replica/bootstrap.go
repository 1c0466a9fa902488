package replica

import (
	"fmt"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/storage/raftlog"
)

// BootstrapSnapshot returns the metadata for the first snapshot of a cluster that is new or
// restored from a backup. Before an initial member starts for the first time, it stores this
// snapshot and then writes [BootstrapBatch] to its log.
func BootstrapSnapshot(cluster uint64, voters []uint64) (SnapshotMeta, error) {
	conf := &raftpb.ConfState{Voters: voters}
	if err := core.CheckConfState(conf); err != nil {
		return SnapshotMeta{}, err
	}
	data, err := proto.Marshal(conf)
	if err != nil {
		return SnapshotMeta{}, fmt.Errorf("encode configuration: %w", err)
	}
	return SnapshotMeta{Index: 1, Term: 1, ConfState: data, Cluster: cluster}, nil
}

// BootstrapBatch returns the first write to the Raft log of each member that forms a new cluster.
func BootstrapBatch() raftlog.Batch {
	return raftlog.Batch{State: raftlog.HardState{Term: 1, Commit: 1}, Snapshot: raftlog.Position{Index: 1, Term: 1}, Reset: true}
}
