package member

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/sys/attempts"
	"github.com/concord-kv/concord/kv"
)

// publishMember updates the name, the addresses and the version of this member in the member list
// once there is a leader, and after each change of an address.
func (n *Node) publishMember(ctx context.Context) error {
	var logged sync.Once
	lastError := "" // so that a repeated error is logged once
	for ctx.Err() == nil {
		moved := n.addresses.Changed()
		if n.Ready(ctx) != nil {
			select { // the member may be quarantined
			case <-ctx.Done():
			case <-time.After(n.cfg.ElectionTimeout):
			}
			continue
		}
		logged.Do(func() {
			s := n.Status()
			n.log.Info("member is ready", "name", n.cfg.Name, "leader", s.Leader, "term", s.Term, "revision", s.Revision, "keys", s.Keys)
		})
		retry := n.machine.ConfigChanged()
		err := n.publishEntry(ctx)
		attempts.Record(ctx, "the update of the member list", err)
		later := time.After(publishRetry)
		switch {
		case err == nil:
			retry, later = nil, nil
			n.snapshotNewAddrs(ctx)
		case kv.CodeOf(err) == kv.Unavailable:
			continue
		case err.Error() != lastError:
			lastError = err.Error()
			n.log.Warn("cannot update the member list", "error", err)
		}
		select {
		case <-ctx.Done():
		case <-moved:
		case <-retry:
		case <-later:
		}
	}
	return nil
}

// publishRetry is the pause after a refused update of the member list. Only a repeated failure
// becomes a finding.
const publishRetry = 15 * time.Second

// publishEntry updates this member's entry in the member list. In a newly cloned cluster, it first
// pauses the scheduled backups, which would otherwise modify the backups of the original cluster.
func (n *Node) publishEntry(ctx context.Context) error {
	if n.contacts != nil { // a wrong guess must not replace the address at which the leader has reached this member
		n.contacts.CheckOwnAddrs()
	}
	entry := n.memberEntry()
	entry.PeerAddrs, entry.ClientAddrs = n.addresses.Own()
	if n.operatorOwnsAddr() {
		entry.PeerAddrs = nil // unchanged
	}
	pauseErr := n.Backups.PauseCopy(ctx)
	if pauseErr != nil {
		// Keep the peer addresses that this cloned cluster has inherited from the original. They
		// identify the cluster as a new clone, so the next call tries again to pause its backups.
		entry.PeerAddrs = n.listedAddrs(n.id)
	}
	return cmp.Or(n.updateEntry(ctx, entry), pauseErr)
}

// operatorOwnsAddr reports whether, as in etcd, only the operator changes the listed peer address.
// The setting can then be outdated. The listed address works, because such members call each other
// at no other, unless it is that of the Helm release from which this one was copied.
func (n *Node) operatorOwnsAddr() bool {
	listed := n.listedAddrs(n.id)
	isOwn := len(listed) > 0 && !slices.ContainsFunc(listed, n.cfg.Host.Release.isForeign)
	return n.cfg.OperatorManaged && len(n.machine.Members()) > 1 && isOwn
}

// updateEntry stores entry in the member list. If this member has swapped its address with another
// member, updateEntry updates both entries in one command, because two entries must never have the
// same address.
func (n *Node) updateEntry(ctx context.Context, entry kv.Member) error {
	if n.isPublished(entry) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 2*peercall.Timeout(n.cfg.ElectionTimeout))
	defer cancel()
	if dead := n.deadLearnersAt(entry); len(dead) > 0 {
		if err := n.RemoveIfAbsent(ctx, dead); err != nil {
			return err
		}
	}
	err := n.UpdateMember(ctx, entry)
	if !errors.Is(err, kv.ErrMemberExists) {
		return err
	}
	entries := []kv.Member{entry}
	for _, m := range n.machine.Members() {
		if addrs := n.addresses.Announced(m.ID); addrs != nil && !slices.Equal(addrs, m.PeerAddrs) {
			m.PeerAddrs = addrs
			entries = append(entries, m)
		}
	}
	if len(entries) > 1 {
		_, err = n.path.Write(ctx, func(dst []byte) []byte { return machine.EncodeUpdateMember(dst, entries...) })
	}
	return err
}

// deadLearnersAt returns the dead learners whose listed address this member now has. Their entries
// would keep this member at its old address, which no new member could then use. Unlike a join, a
// move works meanwhile, so it waits for a learner that has moved too.
func (n *Node) deadLearnersAt(entry kv.Member) (dead []kv.Member) {
	settings := n.machine.Settings()
	if n.cfg.OperatorManaged || !settings.Autopilot {
		return nil
	}
	for _, other := range n.machine.Members() {
		blocksAddr := other.ID != entry.ID && membership.SharesAddr(other, entry)
		if blocksAddr && other.Learner && n.IsAbsent(other.ID, settings.DeadAfter) {
			dead = append(dead, other)
		}
	}
	return dead
}

// memberEntry returns the entry of this member for the member list. Its peer address is the one
// that the other members use, which can differ from the listen address.
func (n *Node) memberEntry() kv.Member {
	m := kv.Member{ID: n.id, Name: n.cfg.Name, ClientAddrs: n.cfg.ClientAddrs, Version: n.cfg.version(), Level: n.cfg.level()}
	if addr := cmp.Or(n.cfg.Peers[n.cfg.Name], n.cfg.PeerAddr); addr != "" {
		m.PeerAddrs = []string{addr}
	} else {
		m.PeerAddrs = n.cfg.Cluster.Advertise
	}
	return m
}

// isPublished reports whether the member list already contains the data of the given entry. It also
// returns true if this member was removed from the list.
func (n *Node) isPublished(entry kv.Member) bool {
	for _, m := range n.machine.Members() {
		if m.ID == entry.ID {
			sameProgram := m.Version == entry.Version && m.Level == entry.Level
			samePeerAddrs := len(entry.PeerAddrs) == 0 || slices.Equal(m.PeerAddrs, entry.PeerAddrs)
			sameClientAddrs := len(entry.ClientAddrs) == 0 || slices.Equal(m.ClientAddrs, entry.ClientAddrs)
			sameAddrs := samePeerAddrs && sameClientAddrs
			return m.Name == entry.Name && sameProgram && sameAddrs
		}
	}
	return true
}
