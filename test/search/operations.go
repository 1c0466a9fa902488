package search

import (
	"context"
	"time"

	"github.com/concord-kv/concord/internal/member"
	state "github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// The commands of an operator can fail during faults. The operator does not repeat them.

const (
	commandTimeout = 15 * time.Second
	maxMachines    = 7
)

// command sends a command to the member of m, if it runs.
func (a *action) command(name string, m *machine, run func(context.Context, *member.Node) error) {
	a.later(func() {
		p := m.running()
		if p == nil {
			return
		}
		ctx, cancel := context.WithTimeout(p.ctx, commandTimeout)
		defer cancel()
		err := run(ctx, p.node.Load())
		a.log.Info("COMMAND "+name, "member", m.name, "error", err)
		if err == nil {
			a.report.count("successful " + name)
		}
	})
}

func join(a *action) {
	if len(a.planned()) < maxMachines {
		a.addLatecomer()
	}
}

func (c *cluster) addLatecomer() {
	m := c.addMachine()
	m.update(func(s *machineState) { s.rejoin = true })
	c.supervise(m)
}

func moveLeader(a *action) {
	a.command("move-leader", a.target, func(ctx context.Context, n *member.Node) error { return n.MoveLeader(ctx, 0) })
}

func compact(a *action) {
	a.command("compaction", a.target, func(ctx context.Context, n *member.Node) error {
		_, err := n.Compact(ctx, n.Status().Revision)
		return err
	})
}

func raiseLevel(a *action) {
	a.command("raise-level", a.target, func(ctx context.Context, n *member.Node) error {
		return n.Capabilities().Level.RaiseLevel(ctx, min(n.Status().ClusterLevel+1, state.ProgramLevel))
	})
}

// changeVoters changes the number of voters that the autopilot aims at.
func changeVoters(a *action) {
	voters := pick(a.rng, 3, 5)
	a.command("change-voters", a.target, func(ctx context.Context, n *member.Node) error {
		return n.ChangeSettings(ctx, func(s *member.Settings) { s.Voters = voters })
	})
}

// cutLog makes a member send a snapshot to each follower that is behind.
func cutLog(a *action) {
	p := a.target.running()
	a.command("snapshot", a.target, func(ctx context.Context, _ *member.Node) error {
		if p == nil || !sleep(ctx, upTo(a.rng, 100*time.Millisecond)) {
			return context.Canceled
		}
		return p.hooks.CutLog(ctx)
	})
}

func leave(a *action) {
	a.command("leave", a.target, func(ctx context.Context, n *member.Node) error {
		return a.removeMember(a.target.state().process, func() error { return n.Leave(ctx) })
	})
}

// remove also removes a member that is down.
func remove(a *action) {
	others, p := a.others(), a.target.state().process
	if len(others) == 0 || p == nil || p.node.Load() == nil {
		return
	}
	a.command("remove", pick(a.rng, others...), func(ctx context.Context, n *member.Node) error {
		return a.removeMember(p, func() error { return kv.Retire(ctx, n, p.id()) })
	})
}

// removeMember switches the machine of p off as soon as the request has succeeded. It keeps a machine whose member has
// restarted in the meantime, because that member can have a new ID.
func (c *cluster) removeMember(p *process, request func() error) error {
	m := p.machine
	m.update(func(s *machineState) { s.removing = true })
	err := request()
	if err == nil && m.state().process == p {
		c.retire(m)
	}
	return err
}
