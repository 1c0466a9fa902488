package concord

import (
	"context"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// serverMethods lists the methods of [Node] that are kept only for backward compatibility. The
// other methods are in concord.go.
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

	// Image returns a view of the state of this member.
	//
	// Deprecated: use Backup. Servers use the field Image of [Node.Capabilities].
	Image() kv.StoreView
	// Listen adds an observer until stop is called.
	//
	// Deprecated: use [Node.Subscribe]. Servers use the field Observe of [Node.Capabilities].
	Listen(o observe.Observer, count func(observe.API)) (stop func())
	// TellLimit reports to the observers that a limit of a server was reached, or is no longer
	// reached.
	//
	// Deprecated: only servers need it, and they use the field ReportLimit of [Node.Capabilities].
	TellLimit(l observe.Limit)
	// TellServed sets the function that the member calls to get the statistics of its server.
	//
	// Deprecated: only servers need it, and they use the field ServerStats of [Node.Capabilities].
	TellServed(source func() kv.ServerStats)
}
