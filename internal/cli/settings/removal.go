package settings

import (
	"context"
	"errors"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/cli/daemon"
)

// waitAfterRemoval implements --wait-after-removal. If the member has left its cluster or was
// removed, waitAfterRemoval responds to health checks until ctx ends. Otherwise it returns runErr,
// the error with which the member has stopped.
//
// The process waits because Kubernetes restarts every container of a StatefulSet that exits. After
// the restart, a removed member would join the cluster again.
func (p *memberProcess) waitAfterRemoval(ctx context.Context, s Member, runErr error) error {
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
	daemon.ServeNotReady(ctx, p.systemd, cfg, reason)
	return nil
}
