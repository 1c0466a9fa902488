package concord

import (
	"context"

	"github.com/concord-kv/concord/kv"
)

// serverMethods lists the methods of [Node] that package server calls. The other methods are in
// concord.go.
//
// Do not add methods here. If the server needs a new member feature, expose it through package
// internal/keys/wiring.
type serverMethods interface {
	Admin
	kv.CallbackWatcher
	kv.MemoryReporter

	// Bootstrap enables authentication and creates an access token with the role root. If
	// authentication was ever configured before, it changes nothing and returns false. It does not
	// check the rights of the caller.
	Bootstrap(ctx context.Context, id kv.TokenID) (done bool, err error)
	// EnsureRootToken makes sure that the access token with the given ID exists, has the role root
	// and does not expire. It does not check the permissions of the caller.
	EnsureRootToken(ctx context.Context, id kv.TokenID) error
	// Responds returns an error if the Raft loop of this member does not respond before ctx ends.
	Responds(ctx context.Context) error
	// Identity returns the cluster ID, the member ID and the term.
	Identity() (kv.ClusterID, kv.MemberID, kv.Term)
	// PeerScheme returns "https" if the members use TLS between each other, otherwise "http".
	PeerScheme() string
}
