package wiring

import (
	"context"
	"io"
	"log/slog"
	"net/netip"
	"time"

	"github.com/concord-kv/concord/kv"
)

// Doctor finds the problems of a member and of its cluster.
type Doctor interface {
	// Diagnose needs the right [kv.ReadTelemetry].
	Diagnose(context.Context, kv.DiagnosisRequest) (kv.Diagnosis, error)
	// Attach registers the diagnostic checks that only the server of the member can perform.
	Attach(Examinations)
	// SlowAfter returns the duration above which a request counts as slow, or 0. RecordSlow records
	// such a request, and does not block.
	SlowAfter() time.Duration
	RecordSlow(kv.SlowRequest)
	// InvalidToken counts a request with a token that is not valid. It returns a description of the
	// token if the token has expired, and otherwise nil.
	InvalidToken(token string, from netip.Addr) *ExpiredToken
}

// Examinations contains the diagnostic checks that a server provides to a [Doctor].
type Examinations struct {
	// These functions look for problems. Own() runs on every member. Cluster() and Data() run only
	// on the leader. Data() reads the stored keys and can be slow; these reads do not appear in the
	// metrics.
	Own     func(member string) []kv.Finding
	Cluster func(*kv.Overview) []kv.Finding
	Data    func(context.Context, kv.KV) ([]kv.Finding, error)
	Metrics func(io.Writer) error
	// Log is the logger of the server. Some of its warnings are findings.
	Log *slog.Logger
}

// Linger is how long a [Doctor] keeps reporting a momentary event, such as a crash or a refused
// request, as a current problem.
const Linger = 30 * time.Second
