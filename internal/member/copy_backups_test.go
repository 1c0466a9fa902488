package member

import (
	"context"
	"strings"
	"testing"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/poll"
)

// bucketScheduler has the setting backup-to, and accepts each change of the schedule as a
// confirmation.
type bucketScheduler struct{}

func (bucketScheduler) Report() (kv.BackupSchedule, *kv.BackupTest) {
	own := kv.DefaultBackupSchedule()
	own.Destination = "s3://backups"
	return own, nil
}

func (s bucketScheduler) Prepare(
	_ context.Context, old kv.StoredBackupSchedule, _ kv.BackupScheduleChange,
) (kv.StoredBackupSchedule, error) {
	own, _ := s.Report()
	return kv.StoredBackupSchedule{BackupSchedule: own, Version: old.Version}, nil
}

func checkPaused(t *testing.T, what string, n *Node, want bool) {
	t.Helper()
	if s, _ := n.Backups.AppliedSchedule(); s.Paused != want {
		t.Fatalf("%s: the backups are paused: %v, want %v", what, s.Paused, want)
	}
}

// startScheduler registers a scheduler, and waits until the member list has the current addresses
// of the member.
func startScheduler(t *testing.T, n *Node) {
	t.Helper()
	n.Backups.SetScheduler(bucketScheduler{})
	poll.Until(t, "the member list is updated", func() bool {
		return n.path.Barrier(t.Context(), kv.Strong) == nil && n.isPublished(n.memberEntry())
	})
}

func TestCopyOfNamespacePausesItsBackups(t *testing.T) {
	t.Parallel()
	for _, source := range []string{"stored schedule", "settings"} {
		t.Run(source, func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				dns, confirm := map[string]string{}, kv.BackupScheduleChange{Confirm: true}
				prod := newTestCluster(t, 3)
				drill := newTestClusterOn(t, prod.net, 3)
				prod.opts = append(prod.opts, pods(prod, "prod", dns))
				drill.opts = append(drill.opts, pods(drill, "drill", dns))
				prod.openAll()
				for _, n := range prod.nodes {
					startScheduler(t, n)
					checkPaused(t, "original", n, false)
				}
				if source == "stored schedule" {
					checkErr(t, "store the schedule", prod.nodes[0].Backups.ChangeBackupSchedule(t.Context(), confirm), nil)
				}
				for i := range prod.nodes {
					prod.close(i)
					drill.dirs[i] = prod.image(i)
				}
				drill.start(0)
				checkPaused(t, "copy without a leader", drill.nodes[0], true)
				drill.open(1)
				startScheduler(t, drill.nodes[0])
				startScheduler(t, drill.nodes[1])
				drill.close(1)
				drill.open(1)
				n := drill.nodes[1]
				startScheduler(t, n)
				if err := n.Backups.RemoveBackupSchedule(t.Context()); kv.CodeOf(err) != kv.FailedPrecondition {
					t.Errorf("removal of the paused schedule: got %v, want a refusal", err)
				}
				checkPaused(t, "restarted copy", n, true)
				checkErr(t, "confirm", n.Backups.ChangeBackupSchedule(t.Context(), confirm), nil)
				drill.open(2)
				startScheduler(t, drill.nodes[2])
				checkPaused(t, "member that starts after the confirmation", drill.nodes[2], false)
			})
		})
	}
}

func TestMissingSchedulerIsReported(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		n := open(t, t.TempDir())
		err := n.Backups.ChangeBackupSchedule(t.Context(), kv.BackupScheduleChange{})
		if err == nil || !strings.Contains(kv.NextStep(err), "creates no scheduled backups") {
			t.Errorf("got %v, want an error about the program", err)
		}
	})
}
