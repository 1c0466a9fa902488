// Package levels reports and raises the feature level of a cluster.
package levels

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// Path is the member's *writepath.Path. It is an interface for the simulator, which has no member.
type Path interface {
	Barrier(context.Context, kv.ReadLevel) error
	Write(ctx context.Context, encode func(dst []byte) []byte) (kv.Header, error)
}

// Admin reports and raises the feature level of the cluster. It implements [kv.LevelAdmin].
type Admin struct {
	Machine         *machine.Machine
	Path            Path
	ElectionTimeout time.Duration
	Authorize       func(context.Context, kv.Right) error
	// RemoveIfAbsent removes the given members from the cluster, but only if all of them are
	// unresponsive learners. They rejoin when they are back online.
	RemoveIfAbsent func(context.Context, []kv.Member) error
}

func (a *Admin) Level(ctx context.Context) (kv.ClusterLevel, error) {
	if err := a.admit(ctx, kv.AnyUser); err != nil {
		return kv.ClusterLevel{}, err
	}
	return kv.ClusterLevel{Current: a.Machine.ClusterLevel(), Supported: a.Machine.LowestMemberLevel()}, nil
}

func (a *Admin) admit(ctx context.Context, right kv.Right) error {
	if err := a.Path.Barrier(ctx, kv.Strong); err != nil {
		return err
	}
	return a.Authorize(ctx, right)
}

// reportWait is how long RaiseLevel waits for a newly started member to publish the highest feature
// level that it supports, in multiples of [peercall.Unit].
const reportWait = 2

func (a *Admin) RaiseLevel(ctx context.Context, level uint32) error {
	if err := a.admit(ctx, kv.ManageCluster); err != nil {
		return err
	}
	// Reject an attempt to lower the feature level, but only if the requested level is below 3.
	// Applications written for Concord 0.3.0 request level 3, and must not fail in a cluster with a
	// higher level.
	if current := a.Machine.ClusterLevel(); level < min(current, machine.Level3) {
		return kv.Errorf(kv.FailedPrecondition, "cannot lower the feature level from %d to %d", current, level)
	}
	if older := a.below(level); len(older) > 0 && level <= machine.ProgramLevel {
		if err := a.RemoveIfAbsent(ctx, older); err != nil {
			return err
		}
	}
	timeout := time.After(reportWait * peercall.Unit(a.ElectionTimeout))
	for a.Machine.ClusterLevel() < level {
		changed := a.Machine.ConfigChanged()
		if a.Machine.LowestMemberLevel() >= level {
			_, err := a.Path.Write(ctx, func(dst []byte) []byte { return machine.EncodeSettings(dst, a.change(level)) })
			if err != nil {
				return err
			}
		}
		select {
		case <-changed:
		case <-timeout:
			return a.olderMembers(level)
		case <-ctx.Done():
			return a.olderMembers(level)
		}
	}
	return nil
}

// change returns the settings change that raises the feature level.
func (a *Admin) change(level uint32) machine.SettingsChange {
	c := machine.SettingsChange{Level: &level}
	voters := len(slices.DeleteFunc(a.Machine.Members(), func(m kv.Member) bool { return m.Learner }))
	reaches3 := a.Machine.ClusterLevel() < machine.Level3 && level >= machine.Level3
	odd := (voters - 1) | 1 // rounded down to an odd number
	// Raise the target number of voters if the cluster already has more. The autopilot would
	// otherwise demote the extra voters once the cluster reaches feature level 3, although an
	// operator has promoted them.
	if reaches3 && a.Machine.Settings().Voters == 0 && odd > a.Machine.VoterTarget() {
		c.Voters = &odd
	}
	return c
}

// below returns the members whose version of Concord does not support the given feature level. It
// omits members that have never started.
func (a *Admin) below(level uint32) []kv.Member {
	return slices.DeleteFunc(a.Machine.Members(), func(m kv.Member) bool {
		neverStarted := m.Level == 0 && m.Name == ""
		return m.Level >= level || neverStarted
	})
}

// olderMembers returns nil if the cluster has reached the given feature level. Otherwise it returns
// an error that names the members that are too old for it.
func (a *Admin) olderMembers(level uint32) error {
	if a.Machine.ClusterLevel() >= level {
		return nil
	}
	var old []string
	for _, m := range a.below(level) {
		old = append(old, fmt.Sprintf("%q", m.Name))
	}
	err := kv.Errorf(kv.FailedPrecondition, "this change needs feature level %d, but these members run an older program: %s: %w",
		level, strings.Join(old, ", "), kv.ErrUnsupported)
	return kv.WithNextStep(err, "upgrade these members or remove them")
}
