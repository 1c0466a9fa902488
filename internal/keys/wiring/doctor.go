package wiring

import (
	"context"
	"net/netip"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/kv"
)

// Doctor finds the problems of a member and of its cluster.
type Doctor interface {
	// Diagnose needs the right [kv.ReadTelemetry].
	Diagnose(context.Context, kv.DiagnosisRequest) (kv.Diagnosis, error)
	// Attach registers the diagnostic checks that only the server of the member can perform.
	Attach(diagnosis.Examinations)
	// ObserveActivity passes the activity of applications to the server, which counts it by caller.
	ObserveActivity(diagnosis.Activity)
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
