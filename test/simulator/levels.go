package simulator

import (
	"context"
	"errors"

	"github.com/concord-kv/concord/internal/member/levels"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// drawLevel randomly selects the feature level with which the cluster starts. The highest feature
// level is the most likely, because real new clusters use it.
func (set *runSettings) drawLevel(o *Options) {
	set.level = 1
	if o.Bug == nil {
		set.level = min(1+newRandom(o.Seed, "level").Uint32N(machine.ProgramLevel+1), machine.ProgramLevel)
	}
}

// levelAdmin is a client that raises the feature level while the faults occur.
type levelAdmin struct {
	client
	random random
}

func (s *simulation) startLevelAdmin() {
	if s.options.Bug == nil {
		admin := &levelAdmin{client: client{sim: s, id: 500}, random: newRandom(s.options.Seed, "level changes")}
		admin.raiseLater()
	}
}

// raiseLater schedules the next increase of the cluster's feature level. The random delay is so
// long that about a third of the simulations end before the first increase.
func (a *levelAdmin) raiseLater() {
	a.sim.loop.after(a.random.exponential(a.sim.options.FaultTime), a.raise)
}

func (a *levelAdmin) raise() {
	s := a.sim
	if s.faultsEnded || s.model.level == machine.ProgramLevel {
		return
	}
	a.switchMember()
	level := s.model.level + 1 + a.random.Uint32N(machine.ProgramLevel-s.model.level)
	encoded := a.member.raiseCommand(level)
	if encoded == nil {
		s.loop.after(s.settings.election, a.raise)
		return
	}
	s.logf("%s raises the feature level to %d", a.member, level)
	a.propose(&command{level: level, encoded: encoded}, func(bool) { a.raiseLater() })
}

// raiseCommand returns the command with which the member raises the feature level, or nil if it
// cannot do that now.
func (m *member) raiseCommand(level uint32) []byte {
	// A real member does a linearizable read before it raises the feature level. The simulator
	// skips that read, and instead requires that the member has applied all entries.
	if !m.running() || m.process.applyLoop.applied < m.sim.modelIndex {
		return nil
	}
	path := new(interceptingPath)
	admin := levels.Admin{Machine: m.process.machine, Path: path, Authorize: func(context.Context, kv.Right) error { return nil }}
	if err := admin.RaiseLevel(context.Background(), level); !errors.Is(err, errIntercepted) {
		violate("%s does not raise the feature level to %d: %v", m, level, err)
	}
	return path.encoded
}

var errIntercepted = errors.New("the simulator proposes the command")

// interceptingPath keeps a command instead of proposing it.
type interceptingPath struct{ encoded []byte }

func (*interceptingPath) Barrier(context.Context, kv.ReadLevel) error { return nil }

func (p *interceptingPath) Write(_ context.Context, encode func([]byte) []byte) (kv.Header, error) {
	p.encoded = encode(nil)
	return kv.Header{}, errIntercepted
}

// checkLevel reports a violation if the feature level of a member differs from that of the
// reference model.
func (m *member) checkLevel() {
	if got := m.process.machine.ClusterLevel(); got != m.sim.model.level {
		violate("%s has the feature level %d, but the model has %d", m, got, m.sim.model.level)
	}
}
