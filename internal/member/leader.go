package member

import (
	"context"
	"time"

	"github.com/concord-kv/concord/internal/member/leader/expiry"
	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// leader gives background loops, such as compaction, access to the replica. These loops act only
// while this member is the leader.
type leader struct{ *Node }

// Leading returns the current term and how long this member has been the leader. The boolean result
// is false if this member is not the leader.
func (l leader) Leading() (term kv.Term, since time.Duration, leads bool) {
	s := l.replica.Leadership()
	return kv.Term(s.Term), s.HeldFor, s.Term != 0
}

// ClusterTime returns the current cluster time.
func (l leader) ClusterTime() kv.Time { return kv.Time(l.replica.Leadership().Time) }

// ProposeAsLeader proposes a command if this member is the leader in the given Raft term, and
// returns the result of the command.
func (l leader) ProposeAsLeader(ctx context.Context, term kv.Term, command []byte) (any, error) {
	return l.path.ProposeAsLeader(ctx, term, command, writepath.Always)
}

// leaderTasks returns the background loops that act only while this member is the leader. They
// change the state by commands in the log, as clients do.
func (n *Node) leaderTasks() []func(context.Context) error {
	l := leader{Node: n}
	expire := expiry.New(expiry.Config{
		Leader: l, Deadlines: n.machine, InitialDelay: n.cfg.ElectionTimeout, Activity: n.counters.Activity.Next, Logger: n.log,
	})
	loops := []func(context.Context) error{expire.Run}
	if compact := n.compactor(l); compact != nil {
		loops = append(loops, compact.Run)
	}
	if n.transport != nil {
		loops = append(loops, n.comparison.Run)
		if !n.cfg.OperatorManaged {
			loops = append(loops, n.RunAutopilot, n.SaveAbsences)
		}
	}
	return loops
}

// wallClock returns the wall-clock time that the leader writes into new log entries, in
// milliseconds since 1970. It returns 0 if the feature level is below [machine.HistoryLevel],
// because a log of that level must stay readable for the program that has written it.
func (n *Node) wallClock() int64 {
	if n.machine.ClusterLevel() < machine.HistoryLevel {
		return 0
	}
	return time.Now().UnixMilli()
}
