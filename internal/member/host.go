package member

import (
	"context"
	"time"

	"github.com/concord-kv/concord/internal/layout/revokedkey"
	"github.com/concord-kv/concord/internal/member/backups"
	"github.com/concord-kv/concord/internal/member/keyhost"
	"github.com/concord-kv/concord/kv"
)

// This file has all that the daemon and a member share beyond the public API of package concord:
// a [Host] goes into the member, and a [Door] comes out.

// Host describes the program that runs a member. It is zero for a plain call of concord.Open.
type Host struct {
	// Process is nil unless the member tells the others how its runs end.
	Process *Process
	// PodNode is the Kubernetes node on which the process runs, or "".
	PodNode string
	// Release restricts the peers of the member to the pods of one Helm release. Unless
	// [Config.OperatorManaged] is set, the program must then register a backup scheduler after
	// Open, with which the member pauses the backups of a copied cluster.
	Release Release
	// GuessedAddrs contains the advertised peer addresses that the program has chosen, and not an
	// operator. The member replaces them if they do not work.
	GuessedAddrs []string
}

type hostKey struct{}

// WithHost returns a context from which [Open] sets [Config.Host]. It carries h through
// concord.Open, whose options are public. With a Process, ctx must end when the process is asked to
// stop.
func WithHost(ctx context.Context, h Host) context.Context {
	return context.WithValue(ctx, hostKey{}, h)
}

// Handle leads from a public type to its member, without adding an exported method to that type.
// The type embeds a Handle, and thereby implements [Owner].
type Handle struct{ node *Node }

// NewHandle returns the handle of n.
func NewHandle(n *Node) Handle { return Handle{node: n} }

func (h Handle) door() Door { return Door(h) }

// Owner is a type that embeds a [Handle], such as concord.Node.
type Owner interface{ door() Door }

// Of returns the door to the member of owner.
func Of(owner Owner) Door { return owner.door() }

// Door has the functions of a member that only the daemon calls. Its reads use the state that the
// member has applied. They check no permission, and appear in no metric.
type Door struct{ node *Node }

// Backups returns the parts of the member that scheduled backups need.
func (d Door) Backups() *backups.Host { return d.node.Backups }

// Keys returns the parts of the member that the rotation of cryptographic keys needs.
func (d Door) Keys() *keyhost.Host { return d.node.Keys }

// PauseMeasuring waits between two measurements of the stored data; see [Node.pauseMeasuring].
func (d Door) PauseMeasuring(ctx context.Context, interval time.Duration) {
	d.node.pauseMeasuring(ctx, interval)
}

// AuthChanged returns a channel that is closed at the next change of a user, role or token.
func (d Door) AuthChanged() <-chan struct{} { return d.node.machine.AuthChanged() }

// KnowsToken reports whether an access token exists, or is in the list of expired tokens.
func (d Door) KnowsToken(id kv.TokenID) bool { return d.node.machine.AuthTables().KnowsToken(id) }

// Revocations returns the records of revoked root tokens among the first limit keys below
// [revokedkey.Prefix]. It returns none after the member has stopped.
func (d Door) Revocations(limit int64) (keys []string) {
	view := d.node.machine.View()
	defer view.Close()
	prefix := []byte(revokedkey.Prefix)
	all := kv.Range{Key: prefix, End: kv.Prefix(prefix), KeysOnly: true, NoCount: true, Limit: limit}
	res, _ := view.Range(&all) // fails only after the member has stopped
	for _, k := range res.KVs {
		if key := string(k.Key); revokedkey.Is(key) {
			keys = append(keys, key)
		}
	}
	return keys
}

// HasRevocation reports whether a key that [Door.Revocations] has returned still exists.
func (d Door) HasRevocation(key string) bool {
	_, exists := d.node.machine.Get([]byte(key))
	return exists
}
