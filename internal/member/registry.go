package member

import (
	"log/slog"

	"github.com/concord-kv/concord/kv"
)

// RegistryHost gives the service registry access to a member. It is a separate type, so that its methods
// do not become methods of the public Node. The interface registry.Member documents the methods.
type RegistryHost struct{ *Node }

// Logger returns the logger of the member.
func (h RegistryHost) Logger() *slog.Logger { return h.log }

// Limits returns the limits for requests.
func (h RegistryHost) Limits() kv.Limits { return h.cfg.Limits }

// LocalMembers returns the member list that this member has applied.
func (h RegistryHost) LocalMembers() []kv.Member { return h.machine.Members() }

// ListenAddrs returns the addresses on which the member listens for other members.
func (h RegistryHost) ListenAddrs() (addrs []string) {
	if h.cfg.PeerListener != nil {
		addrs = append(addrs, h.cfg.PeerListener.Addr().String())
	}
	if h.discovery != nil {
		addrs = append(addrs, h.discovery.GossipAddr())
	}
	return append(addrs, h.cfg.PeerAddr)
}

// HasRegistryKeys reports whether a key with the prefix [Config.RegistryPrefix] exists or was written.
func (h RegistryHost) HasRegistryKeys() (exists bool, written, replaced <-chan struct{}) {
	written, replaced = h.machine.PrefixWritten(), h.machine.StateReplaced() // get the channels before the read, so that no change is missed
	select {
	case <-written:
		return true, written, replaced
	default:
	}
	view := h.machine.View()
	defer view.Close()
	prefix := []byte(h.cfg.RegistryPrefix)
	res, err := view.Range(&kv.Range{Key: prefix, End: kv.Prefix(prefix), Limit: 1, KeysOnly: true, NoCount: true})
	return err == nil && len(res.KVs) > 0, written, replaced
}

// IsExpiry reports whether an expired lease or TTL caused the changes of a recent revision.
func (h RegistryHost) IsExpiry(rev kv.Revision) bool { return h.machine.IsExpiry(rev) }

// RevisionAt returns the latest revision that is known to have existed at the cluster time t.
func (h RegistryHost) RevisionAt(t kv.Time) kv.Revision { return h.machine.RevisionAt(t) }
