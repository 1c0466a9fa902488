package wiring

import (
	"context"
	"io"
	"net/netip"
	"time"

	"github.com/concord-kv/concord/kv"
)

// Doctor finds the problems of a member and of its cluster.
type Doctor interface {
	// Diagnose needs the right [kv.ReadTelemetry].
	Diagnose(context.Context, kv.DiagnosisRequest) (kv.Diagnosis, error)
	// Attach registers the examinations that only the server of the member can perform.
	Attach(Examinations)
	// SlowAfter is the duration of a slow request, or 0. RecordSlow does not block.
	SlowAfter() time.Duration
	RecordSlow(kv.SlowRequest)
	// InvalidToken counts a request with a token that is not valid. It returns nil unless the token has expired.
	InvalidToken(token string, from netip.Addr) *ExpiredToken
}

// Examinations are the functions of a server for a [Doctor].
type Examinations struct {
	// Own runs on each member. Cluster and Data run only on the leader. Data can be slow, and no metric counts its reads.
	Own     func(member string) []kv.Finding
	Cluster func(*kv.Overview) []kv.Finding
	Data    func(context.Context, kv.KV) ([]kv.Finding, error)
	Metrics func(io.Writer) error
}

// Linger is the time for which a single occurrence, such as a crash or a refused request, remains a current finding.
const Linger = 30 * time.Second
