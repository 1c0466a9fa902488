package core_test

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/test/harness/fakereplica"
)

func TestMain(m *testing.M) {
	core.RestoreMember = restoreMember
	goleak.VerifyTestMain(m)
}

func restoreMember(id uint64, m *fakereplica.Machine, log *fakereplica.Log, snaps *fakereplica.Snapshots) (core.SnapshotInfo, error) {
	return replica.RestoreState(replica.Config{ID: id, Machine: m, Log: log, Snapshots: snaps})
}
