package keys

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/kv"
)

// suspendedLease has a TTL of 30 s, and rejects renewals from second 9 to second 21.
type suspendedLease struct {
	kv.Leaser
	start, renewed time.Time
}

func (l *suspendedLease) KeepAlive(context.Context, kv.LeaseID) (kv.LeaseResult, error) {
	const ttl = 30 * time.Second
	if now := time.Since(l.start); now > 9*time.Second && now < 21*time.Second {
		return kv.LeaseResult{}, kv.ErrTokenSuspended
	} else if time.Since(l.renewed) >= ttl {
		return kv.LeaseResult{}, kv.ErrLeaseNotFound
	}
	l.renewed = time.Now()
	return kv.LeaseResult{TTL: ttl}, nil
}

func TestKeepAliveSurvivesShortSuspension(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		env := cmdutil.NewEnv(cmdutil.Streams{Out: io.Discard, Err: io.Discard})
		if err := keepAlive(ctx, &env.Printer, &suspendedLease{start: time.Now(), renewed: time.Now()}, 1); err != nil {
			t.Error(err)
		}
	})
}
