package search

import (
	"context"
	"fmt"
	"time"

	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/kv"
)

// The commands of an operator can fail during faults. The operator does not repeat them.

const (
	commandTimeout = 15 * time.Second
	maxMachines    = 7
)

// command runs an operator's command in the background against the member on machine m. It does
// nothing if this member is not running.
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
	if len(a.planned()) >= maxMachines {
		return
	}
	m := a.addLatecomer()
	if a.managed {
		a.later(func() { a.tryToAddLearner(m) })
	}
}

func (c *cluster) addLatecomer() *machine {
	m := c.addMachineWith(machineState{rejoin: true})
	c.supervise(m)
	return m
}

func moveLeader(a *action) {
	a.command("move-leader", a.target, func(ctx context.Context, n *member.Node) error { return n.MoveLeader(ctx, 0) })
}

// cutTransfer moves the leadership, and keeps the old leader from hearing of its successor. It then
// reads a write of the successor on the old leader, whose read lease must have ended.
func cutTransfer(a *action) {
	a.target = a.resolve(theLeader)
	others := a.others()
	if len(others) == 0 {
		return
	}
	a.lasts = max(a.lasts, a.electionTimeout())
	a.command("cut-transfer", a.target, func(ctx context.Context, old *member.Node) error {
		ctx, cancel := context.WithTimeout(ctx, a.scaled(requestTimeout))
		defer cancel()
		a.later(func() {
			time.Sleep(time.Millisecond) // until the trigger waits
			_ = old.MoveLeader(ctx, 0)   // it cannot learn the outcome
		})
		isCut := a.triggers.await(ctx, a.target, moment{event: orderedTransfer, n: 1}, func(*machine) {
			for _, other := range others {
				a.disturb(other, a.target, routeFaults{cuts: 1})
			}
		})
		writer := pick(a.rng, others...).running()
		if !isCut || writer == nil {
			return kv.ErrUnavailable
		}
		written, err := kv.Put(ctx, writer.node.Load(), "transfer", "done")
		if err != nil {
			return err
		}
		if result, err := old.Range(ctx, kv.Range{Key: []byte("transfer"), Level: kv.Leader}); err == nil {
			if err := checkCurrent(result, written.Revision); err != nil {
				a.report.fail("a read on the former leader %s %v", a.target.name, err)
			}
		}
		return nil
	})
}

func compact(a *action) {
	a.command("compaction", a.target, func(ctx context.Context, n *member.Node) error {
		_, err := n.Compact(ctx, n.Status().Revision)
		return err
	})
}

// changeVoters changes the number of voters that the autopilot aims at.
func changeVoters(a *action) {
	voters := pick(a.rng, 3, 5)
	a.command("change-voters", a.target, func(ctx context.Context, n *member.Node) error {
		return n.ChangeSettings(ctx, func(s *member.Settings) { s.Voters = voters })
	})
}

// missChanges makes a member miss two membership changes. While the member is disconnected, the
// operator adds a learner that never starts, and then removes this learner.
func missChanges(a *action) {
	others := a.others()
	if len(others) == 0 {
		return
	}
	a.lasts = 3*time.Second + min(a.lasts, 2*time.Second)
	isolate(a)
	name := fmt.Sprintf("abandoned%d", a.values.Add(1))
	a.command("missed-changes", pick(a.rng, others...), func(ctx context.Context, n *member.Node) error {
		added, err := n.AddMember(ctx, kv.Member{PeerAddrs: []string{name + ":2380"}, Learner: true})
		if err != nil {
			return err
		}
		return n.RemoveMember(ctx, added.ID)
	})
}

// demote turns the target member into a learner. The simulated operator promotes it again after the
// faults have ended.
func demote(a *action) {
	p := a.target.running()
	if p == nil {
		return
	}
	a.command("demote", pick(a.rng, a.planned()...), func(ctx context.Context, n *member.Node) error {
		return n.Capabilities().DemoteMember(ctx, p.id())
	})
}

// setSchema temporarily sets a schema that limits the length of the values under "pair/". Some
// client writes violate it.
func setSchema(a *action) {
	rules := kv.Schema{Prefix: "pair/", Document: `{"additionalProperties": {"type": "string", "maxLength": 20}}`}
	rules.Warn = pick(a.rng, false, false, true)
	rules.Strict = !rules.Warn && pick(a.rng, false, true)
	a.command("schema", a.target, func(ctx context.Context, n *member.Node) error {
		schemas := n.Capabilities().Schemas
		if err := schemas.SetSchema(ctx, rules); err != nil {
			return err
		}
		sleep(ctx, min(a.lasts, commandTimeout/2))
		return schemas.RemoveSchema(ctx, rules.Prefix)
	})
}

// setQuota temporarily sets a small quota for the keys under "pair/", so that some writes to these
// keys are rejected.
func setQuota(a *action) {
	a.command("quota", a.target, func(ctx context.Context, n *member.Node) error {
		quotas := n.Capabilities().Quotas
		if _, err := quotas.SetQuota(ctx, kv.QuotaChange{Prefix: "pair/", MaxBytes: new(int64(100))}); err != nil {
			return err
		}
		sleep(ctx, min(a.lasts, commandTimeout/2))
		return quotas.RemoveQuota(ctx, "pair/")
	})
}

// purge deletes the keys under "created/" from the change history, which makes all members rewrite
// their history files.
func purge(a *action) {
	a.command("purge", a.target, func(ctx context.Context, n *member.Node) error {
		prefix := []byte("created/")
		_, err := n.History().Purge(ctx, prefix, kv.Prefix(prefix))
		return err
	})
}

// cutLog makes the target member take a snapshot and compact its Raft log. If it is the leader, it
// must then send a snapshot to each follower that is behind.
func cutLog(a *action) {
	p := a.target.running()
	a.command("snapshot", a.target, func(ctx context.Context, _ *member.Node) error {
		if p == nil || !sleep(ctx, pick(a.rng, 0, 0, upTo(a.rng, 100*time.Millisecond))) {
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
		if a.managed {
			return a.removeMember(p, func() error { return n.RemoveMember(ctx, p.id()) })
		}
		return a.removeMember(p, func() error { return kv.Retire(ctx, n, p.id()) })
	})
}

// removeMember removes a member by calling the given function, and then switches its simulated
// machine off.
func (c *cluster) removeMember(p *process, request func() error) error {
	m := p.machine
	m.update(func(s *machineState) { s.removing = true })
	err := request()
	// Leave the machine on if the member has restarted meanwhile, because it may have rejoined with
	// a new ID.
	if err == nil && m.state().process == p {
		c.retire(m)
	}
	return err
}
