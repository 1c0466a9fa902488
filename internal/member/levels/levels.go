// Package levels reports and raises the feature level of a cluster, and refuses members of releases
// that are too old.
package levels

import (
	"context"
	"fmt"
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
	ProgramLevel    uint32 // the highest level that this member supports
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
	if older := a.Machine.MembersBelow(level); len(older) > 0 && level <= a.ProgramLevel {
		if err := a.RemoveIfAbsent(ctx, older); err != nil {
			return err
		}
	}
	timeout := time.After(reportWait * peercall.Unit(a.ElectionTimeout))
	for a.Machine.ClusterLevel() < level {
		changed := a.Machine.ConfigChanged()
		if a.Machine.LowestMemberLevel() >= level {
			_, err := a.Path.Write(ctx, func(dst []byte) []byte { return a.Machine.EncodeRaise(dst, level) })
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

// olderMembers returns nil if the cluster has reached the given feature level. Otherwise it returns
// an error that names the members that are too old for it.
func (a *Admin) olderMembers(level uint32) error {
	if a.Machine.ClusterLevel() >= level {
		return nil
	}
	var old []string
	for _, m := range a.Machine.MembersBelow(level) {
		old = append(old, fmt.Sprintf("%q", m.Name))
	}
	err := kv.Errorf(kv.FailedPrecondition, "this change needs feature level %d, but these members run an older program: %s: %w",
		level, strings.Join(old, ", "), kv.ErrUnsupported)
	return kv.WithNextStep(err, "upgrade these members or remove them")
}
