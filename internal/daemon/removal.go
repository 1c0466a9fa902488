package daemon

import (
	"context"
	"errors"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/daemon/process"
)

// waitAfterRemoval implements --wait-after-removal: it keeps the process of a removed member alive
// until ctx ends. If the process exited, Kubernetes would restart it, and the member would join the
// cluster again.
func (p *memberProcess) waitAfterRemoval(ctx context.Context, s Settings, runErr error) error {
	// A member that has left the cluster on its own stops without an error.
	removed := runErr == nil || errors.Is(runErr, concord.ErrRemoved)
	if !s.Cluster.WaitAfterRemoval || !removed || ctx.Err() != nil {
		return runErr
	}
	cfg, err := s.serverConfig(p)
	if err != nil {
		return errors.Join(runErr, err)
	}
	const reason = "this member was removed from the cluster; stop the process, or restart it to join as a new member"
	s.Limits.Apply(&cfg)
	process.ServeNotReady(ctx, p.systemd, cfg, reason)
	return nil
}
