package writepath

import (
	"context"
	"time"

	"github.com/concord-kv/concord/kv"
)

// A member serves no request below [Host.Level]. No other code outside the state machine therefore
// depends on the lower feature levels.

// ErrLowLevel matches [kv.ErrNoLeader], so clients try another member.
var ErrLowLevel = &kv.Error{
	Code: kv.Unavailable, Err: kv.ErrNoLeader,
	Message: "this member is starting: it waits for its data, or for a majority of the voters to raise the feature level; nothing was done",
}

// HasLevel reports whether the member has the feature level at which it serves.
func (p *Path) HasLevel() bool { return p.host.Machine.ClusterLevel() >= p.host.Level }

// AwaitLevel waits until [Path.HasLevel] is true. With a majority, that takes two log entries.
func (p *Path) AwaitLevel(ctx context.Context) error {
	if p.HasLevel() {
		return nil
	}
	timeout := time.After(p.host.LevelTimeout)
	for {
		changed := p.host.Machine.ConfigChanged()
		if p.HasLevel() {
			return nil
		}
		select {
		case <-changed:
		case <-p.host.Done:
			return kv.ErrClosed
		case <-ctx.Done():
			return ErrLowLevel
		case <-timeout:
			return ErrLowLevel
		}
	}
}

func (p *Path) checkLevel(ctx context.Context, except Exception) error {
	if except&BelowLevel != 0 || p.HasLevel() {
		return nil
	}
	if err := p.CheckBlocked(); err != nil { // waiting would not help
		return err
	}
	return p.AwaitLevel(ctx)
}
