package member

import (
	"context"
	"errors"
	"log/slog"
	"sync"

	"github.com/concord-kv/concord/internal/member/doctor"
	"github.com/concord-kv/concord/internal/member/lifecycle"
	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
)

// reportedError is the error of a start about which the other members need no further report.
type reportedError struct{ error }

func (e *reportedError) Unwrap() error { return e.error }

// WasReported reports whether [Open] has already dealt with the report of err.
func WasReported(err error) bool { return errors.As(err, new(*reportedError)) }

// reportOpenError reports the final error of [Open], unless it concerns a second process of a
// member that runs.
func reportOpenError(ctx context.Context, cfg Config, err error) error {
	isSecondProcess := errors.Is(err, vfs.ErrLocked) || errors.Is(err, errCopy)
	if cfg.hasPeers() && !isSecondProcess && !WasReported(err) {
		ReportFailedStart(ctx, cfg, err.Error())
	}
	return &reportedError{err}
}

// ReportFailedStart tells the voters from the member's last run why it cannot start. Everyone who
// may read the status of the cluster can read cause.
//
// cfg needs only the data directory and the credentials for other members. The function opens no
// port and changes no file, because the other settings may be wrong.
func ReportFailedStart(ctx context.Context, cfg Config, cause string) {
	addrs := doctor.LastPeerAddrs(cfg.Dir)
	if len(addrs.Voters) == 0 || ctx.Err() != nil {
		return
	}
	cfg.Logger = slog.New(slog.DiscardHandler)
	cfg.Observers = nil
	cfg.release, _ = ctx.Value(releaseKey{}).(release)
	n := newNode(cfg)
	defer n.resolver.Close()
	if n.initSecurity() != nil {
		return
	}
	n.transport = n.newTransport(memberfile.File{ID: membership.RandomID()}, nil, nil) // for calls only
	ctx, cancel := context.WithTimeout(ctx, 2*peercall.MinUnit)
	defer cancel()
	request := lifecycle.FailureRequest{Cause: "cannot start: " + cause, Addrs: addrs.Own}
	// Tell all voters, so that none keeps the cause of an earlier attempt.
	var group sync.WaitGroup
	for _, addr := range addrs.Voters {
		group.Go(func() { _ = n.callPeer(ctx, addr, request, new(lifecycle.FailureResponse)) }) // the start fails with its own error
	}
	group.Wait()
}
