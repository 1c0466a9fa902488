package search

import (
	"context"
	"errors"
	"net"
	"strings"

	"github.com/concord-kv/concord/internal/member"
)

// An outsider is a process with the settings of the cluster that an operator has started by
// mistake. No supervisor restarts it, and no client uses it.

// openOutsider starts a process on m. The callback changes the settings of a member.
func (c *cluster) openOutsider(m *machine, change func(*member.Config)) (*member.Node, error) {
	cfg := c.config(m, c.net.Listen(m.addr))
	cfg.Hooks.Files = m.disk
	cfg.Hooks.Dial = func(ctx context.Context, addr string) (net.Conn, error) { return c.dialPeer(ctx, m, addr) }
	cfg.Hooks.LookupHost = c.lookupHost
	change(&cfg)
	ctx, cancel := context.WithTimeout(context.Background(), recoveryLimit)
	defer cancel()
	return member.Open(ctx, cfg)
}

// cloneMachine starts a copy of the target's disk beside the target.
func cloneMachine(a *action) {
	a.later(func() {
		clone, id := a.addMachineWith(machineState{retired: true}), a.target.state().id
		err := a.target.whileStopped(func() error { return copyData(a.target.disk, clone.disk) })
		if err == nil {
			_, err = a.recover()
		}
		if err != nil {
			a.report.fail("copy %s: %v", a.target.name, err)
			return
		}
		if s := a.target.state(); s.id == id && !s.damaged { // otherwise the clone can end for another reason
			a.checkCloneIsRefused(clone)
		}
	})
}

// cloneRefusal is a part of the error of a clone.
const cloneRefusal = "is a copy of that of a running member"

func (a *action) checkCloneIsRefused(clone *machine) {
	advertised := pick(a.rng, clone.addr, a.target.addr)
	node, err := a.openOutsider(clone, func(cfg *member.Config) {
		cfg.Name = a.target.name
		if a.discovers {
			cfg.Cluster.Advertise = []string{advertised}
			return
		}
		delete(cfg.Peers, clone.name)
		cfg.Peers[cfg.Name] = advertised
	})
	switch {
	case err == nil:
		a.report.fail("a clone of %s that advertises %s has started beside its original", a.target.name, advertised)
		_ = node.Close() // the scenario has failed already
	case !strings.Contains(err.Error(), cloneRefusal):
		a.report.fail("a clone of %s has failed without naming the cause: %v", a.target.name, err)
	default:
		a.report.count(cloneRefused)
	}
}

// startStrayCluster runs a cluster of one member with the same name and secret for a while. A
// cluster of several voters only reports this, and still survives a failure afterwards. No round
// may follow: a member remembers the conflict, and rejects writes if it becomes the only voter.
func startStrayCluster(a *action) {
	a.later(func() {
		// If a member found it while it starts, it would rightly join the existing cluster.
		m := a.addMachineWith(machineState{retired: true, unlisted: true})
		stray, err := a.openOutsider(m, func(cfg *member.Config) {
			cfg.Cluster.Size = 1
			cfg.Cluster.SeedDNS = nil
		})
		if err != nil {
			a.report.fail("start a stray cluster: %v", err)
			return
		}
		m.update(func(s *machineState) { s.unlisted = false })
		if err := await(recoveryLimit, a.checkConflictIsReported); err != nil {
			a.report.fail("%v after the start of a stray cluster: %v", recoveryLimit, err)
		}
		a.report.count(strayReported)
		if _, err := a.recover(); err != nil {
			a.report.fail("beside a stray cluster: %v", err)
		}
		_ = stray.Close() // its data is not needed
		a.restartWithoutTarget()
	})
}

func (c *cluster) checkConflictIsReported() error {
	for _, p := range c.running() {
		for _, condition := range p.node.Load().Wiring().Health.Conditions() {
			if condition.Name == "cluster_conflict" && condition.Reason != "" {
				return nil
			}
		}
	}
	return errors.New("no member reports the conflict")
}

// restartWithoutTarget kills all members, of which one needs a snapshot, and checks that they serve
// again without the target.
func (a *action) restartWithoutTarget() {
	behind := pick(a.rng, a.others()...)
	release := behind.hold()
	a.crash(behind, false)
	if a.deadAfter == 0 { // otherwise the autopilot could change the voters meanwhile
		for _, p := range a.running() {
			_ = a.writeAndCutLog(p) // after an error, the log is sufficient to catch up
		}
	}
	defer a.target.hold()()
	for _, m := range a.planned() {
		a.crash(m, false)
	}
	release()
	if err := await(recoveryLimit, func() error { return a.putOnAll(a.others(), "progress", "made") }); err != nil {
		a.report.fail("a majority does not serve after its restart: %v", err)
	}
}
