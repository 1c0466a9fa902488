package member

import (
	"context"
	"time"

	"github.com/concord-kv/concord/internal/align"
	"github.com/concord-kv/concord/internal/leader/consistency"
	"github.com/concord-kv/concord/internal/leader/expiry"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// leader gives background loops, such as compaction, access to the replica. These loops act only while
// this member is the leader.
type leader struct{ *Node }

// Leading returns the current term and how long this member has been the leader. The boolean result
// is false if this member is not the leader.
func (l leader) Leading() (term kv.Term, since time.Duration, leads bool) {
	s := l.replica.Leadership()
	return kv.Term(s.Term), s.HeldFor, s.Term != 0
}

// ClusterTime returns the current cluster time.
func (l leader) ClusterTime() kv.Time { return kv.Time(l.replica.Leadership().Time) }

// ProposeAsLeader proposes a command if this member is the leader of term, and returns its result.
func (l leader) ProposeAsLeader(ctx context.Context, term kv.Term, command []byte) (any, error) {
	if err := l.machine.CheckProposable(command); err != nil {
		return nil, err
	}
	result, err := l.replica.ProposeAsLeader(ctx, uint64(term), command)
	if err != nil {
		return nil, mapError(err)
	}
	if err, ok := result.(error); ok {
		return nil, err
	}
	return result, nil
}

// leaderTasks returns the background loops that act only while this member is the leader. They change
// the state by commands in the log, as clients do.
func (n *Node) leaderTasks() []func(context.Context) error {
	l := leader{n}
	expire := expiry.New(expiry.Config{
		Leader: l, Deadlines: n.machine, InitialDelay: n.cfg.ElectionTimeout, Activity: n.counters.Activity.Next, Logger: n.log,
	})
	loops := []func(context.Context) error{expire.Run, n.raiseClusterLevel}
	if compact := n.compactor(l); compact != nil {
		loops = append(loops, compact.Run)
	}
	if n.transport != nil {
		compare := consistency.New(consistency.Config{Cluster: comparedCluster{n}, Interval: 2 * n.cfg.ElectionTimeout, Logger: n.log})
		loops = append(loops, compare.Run)
		if !n.cfg.OperatorManaged {
			loops = append(loops, n.autopilot.Run)
		}
	}
	return loops
}

const levelInterval = time.Second

func (n *Node) raiseClusterLevel(ctx context.Context) error {
	l := leader{n}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-align.After(levelInterval):
		}
		lowest := n.machine.LowestMemberLevel()
		term, _, leads := l.Leading()
		if !leads || lowest <= n.machine.ClusterLevel() {
			continue
		}
		if _, err := l.ProposeAsLeader(ctx, term, machine.EncodeSettings(nil, machine.SettingsChange{Level: &lowest})); err == nil {
			n.log.Info("raised the cluster level, because all members support the new level", "level", n.machine.ClusterLevel())
		}
	}
}
