package wiring

import (
	"context"
	"io"
	"log/slog"
	"net"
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
	// ObserveActivity passes the activity of applications to the server, which counts it by caller.
	ObserveActivity(Activity)
	// SlowAfter returns the duration above which a request counts as slow, or 0. RecordSlow records
	// such a request, and does not block.
	SlowAfter() time.Duration
	RecordSlow(kv.SlowRequest)
	// InvalidToken counts a request with a token that is not valid. It returns a description of the
	// token if the token has expired, and otherwise nil.
	InvalidToken(token string, from netip.Addr) *ExpiredToken
	// RevokedToken returns the name of a token if the member remembers its revocation, or else "".
	RevokedToken(token string) (name string)
	// HasUser reports whether the local state contains a user.
	HasUser(name string) bool
	// NoteJoin records why the cluster has refused a new member, or nil if it has accepted it.
	NoteJoin(kv.Member, error)
}

// Examinations contains the diagnostic checks that a server provides to a [Doctor].
type Examinations struct {
	// These functions look for problems. Own() runs on every member. Cluster() and Data() run only
	// on the leader. Data() reads the stored keys and can be slow; its reads of keys do not appear
	// in the metrics.
	Own     func(self kv.Member) []kv.Finding
	Cluster func(*kv.Overview) []kv.Finding
	Data    func(context.Context, kv.KV) ([]kv.Finding, error)
	Metrics func(io.Writer) error
	// Refused counts a refusal by a listener that does not belong to the server.
	Refused func(client net.Addr, r *Refusal)
	// ListenAddrs returns the TCP addresses at which the server listens.
	ListenAddrs func() []string
	// Log is the logger of the server. Some of its warnings are findings.
	Log *slog.Logger
}

// Refusal says why a member has not served a client. Everyone who may run 'concord doctor' can read
// its texts, so they must not contain the name of a key, service or queue.
type Refusal struct {
	// Reason is a constant such as COMPACTED. Refusals are counted by caller and reason.
	Reason string
	// What is the subject of the finding, such as "connections". The default is "requests".
	What        string
	Cause, Next string
	// Detail is the exception: it becomes [kv.Finding.Detail], and can contain any name.
	Detail string
	// Kind is the kind of the finding.
	Kind string
}

// The values of [Refusal.Kind]. Findings are merged and limited by kind, so that frequent errors of
// one kind cannot hide those of another.
const (
	Refusals       = "refusals" // no healthy program gets them
	TokenExpired   = "token_expired"
	ClientErrors   = "client_errors"   // a healthy program can get a burst of them, and recovers
	FailedRequests = "failed_requests" // the cause is on the member's side
	StrayRequests  = "stray_requests"  // resolvers, health checks and scanners send them without harm
)

// AbandonedRequests is the kind of the finding about a client that does not wait for its responses.
const AbandonedRequests = "abandoned_requests"

func (r *Refusal) Error() string { return r.Cause }

// Linger is how long a [Doctor] keeps reporting a momentary event, such as a crash or a refused
// request, as a current problem.
const Linger = 30 * time.Second

// ReadersPrefix begins the keys in which a member stores each [kv.ConfigReader], as JSON.
const ReadersPrefix = kv.ReservedPrefix + "readers/"
