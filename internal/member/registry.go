package member

import (
	"context"
	"log/slog"
	"net"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/sys/attempts"
	"github.com/concord-kv/concord/kv"
)

// RegistryHost implements the interface registry.Member, through which the service registry
// accesses a member. That interface documents the methods. RegistryHost is a separate type, so that
// these methods do not become part of the public type Node.
type RegistryHost struct{ *Node }

// Logger returns the logger of the member.
func (h RegistryHost) Logger() *slog.Logger { return h.log }

// Attempts returns the tracker that records the failures of this member's tasks.
func (h RegistryHost) Attempts() *attempts.Tracker { return h.attempts }

// Serves reports whether the member accepts requests.
func (h RegistryHost) Serves() bool { return h.path.CheckServing() == nil }

// HasLeader reports whether the member knows a leader, and is able to append the leader's entries
// to its Raft log.
func (h RegistryHost) HasLeader() bool {
	s := h.Status()
	return s.Leader != 0 && !s.Blocked
}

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

// HasRegistryKeys reports whether the service registry has, or has had, any keys under
// [Config.RegistryPrefix].
//
// Call it again when either channel is closed. The first channel signals the first write of a
// registry key, and the second an installed snapshot.
func (h RegistryHost) HasRegistryKeys() (exists bool, written, replaced <-chan struct{}) {
	// Get the notification channels before reading the keys, so that a write just after the read is
	// not missed.
	written = h.machine.PrefixWritten()
	replaced = h.machine.StateReplaced()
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

// Txn runs a transaction for the service registry. The change history attributes it to the cluster
// itself, not to a client.
func (h RegistryHost) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	return h.Node.Txn(writepath.AsCluster(ctx), t)
}

// Grant creates the lease that this member needs to run health checks. It works even if the member
// has reached its memory limit.
func (h RegistryHost) Grant(ctx context.Context, g kv.Grant) (kv.LeaseResult, error) {
	return h.grant(ctx, g, h.memory.FitsState)
}

// Refused counts a refusal of the DNS server for 'concord doctor'.
func (h RegistryHost) Refused(client net.Addr, r *diagnosis.Refusal) { h.record.Refused(client, r) }
