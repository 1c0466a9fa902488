package cmdutil

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

const (
	// quorumTimeout limits the read that shows whether the cluster has a quorum. It is longer than
	// an election.
	quorumTimeout = 4 * time.Second
	// secondReadAfter is how long a quorum check waits before it sends its read again. By then, the
	// client may have switched from a member without a leader to a healthy one.
	secondReadAfter = quorumTimeout - time.Second
	// quorumInterval is the time between two quorum checks of a command that watches keys.
	quorumInterval = 3 * time.Second
)

// CheckConnection returns an error if no member responds, or if the caller may not read key.
func CheckConnection(ctx context.Context, s kv.KV, key []byte) error {
	_, err := s.Range(retry.Unpaced(ctx), kv.Range{Key: key, CountOnly: true, Level: kv.Eventual})
	if errors.Is(err, kv.ErrRateLimited) {
		return nil
	}
	return NameDeniedRead(err, key, nil)
}

// CheckQuorum tests for a quorum with a linearizable read of key, which the caller must be
// permitted to read. It returns [kv.ErrNoLeader] if no endpoint can serve the read. Two more
// specific errors are returned unchanged: [client.ErrOtherCluster] and [kv.ErrTokenSuspended].
func CheckQuorum(ctx context.Context, s kv.KV, key []byte) error {
	ctx, cancel := context.WithTimeout(retry.Unpaced(ctx), quorumTimeout)
	defer cancel()
	results := make(chan error, 2)
	read := func() {
		_, err := s.Range(ctx, kv.Range{Key: key, CountOnly: true})
		results <- err
	}
	go read()
	defer time.AfterFunc(secondReadAfter, read).Stop()
	switch err := <-results; {
	case kv.CodeOf(err) != kv.Unavailable:
		return nil
	case errors.Is(err, client.ErrOtherCluster), errors.Is(err, kv.ErrTokenSuspended):
		return err
	}
	return kv.ErrNoLeader
}

// ReportOutages calls [CheckQuorum] periodically until stop is called, and prints one warning per
// outage and cause. A watch alone cannot detect an outage, because it retries silently, and a
// member that is cut off from the majority still sends progress notifications.
func ReportOutages(ctx context.Context, w io.Writer, s kv.KV, key []byte) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		var reportedOutage, reportedOther bool
		for retry.Sleep(ctx, quorumInterval) {
			switch err := CheckQuorum(ctx, s, key); {
			case err == nil || ctx.Err() != nil:
				reportedOutage, reportedOther = false, false
			case reportedOther:
			case errors.Is(err, client.ErrOtherCluster):
				reportedOther = true
				fmt.Fprintf(w, "waiting: changes can be missing: %v\n  If the cluster was restored from a backup, "+
					"run 'concord login --refresh', and then restart this command.\n", err)
			case !reportedOutage && errors.Is(err, kv.ErrTokenSuspended):
				reportedOutage = true
				fmt.Fprintf(w, "waiting: %v; the command continues when the token is resumed\n", err)
			case !reportedOutage:
				reportedOutage = true
				fmt.Fprintf(w, "waiting: no response from the cluster for %v, so changes can be missing; "+
					"the command continues when a majority of the members is up and connected\n", quorumTimeout)
			}
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}
