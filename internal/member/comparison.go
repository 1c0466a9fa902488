package member

import (
	"context"
	"slices"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/member/leader/consistency"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// comparedCluster implements [consistency.Cluster], through which the leader compares the data of
// the members.
type comparedCluster struct{ *Node }

func (c comparedCluster) IsLeader() bool { return c.replica.Leadership().Term != 0 }

func (c comparedCluster) Members() []kv.Member { return c.machine.Members() }

func (c comparedCluster) Connected(id kv.MemberID) bool {
	isLink := func(p transport.PeerStatus) bool { return kv.MemberID(p.ID) == id && p.Connected }
	return c.transport != nil && slices.ContainsFunc(c.transport.Peers(), isLink)
}

func (c comparedCluster) Hashes(ctx context.Context, m kv.Member, at []kv.Index) (consistency.Hashes, error) {
	if m.ID == c.id {
		return *c.stateHashes(at), nil
	}
	return c.request(ctx, m, hashesRequest{Indexes: at})
}

func (c comparedCluster) LastApplied() kv.Index {
	index, _ := c.machine.Hash()
	return kv.Index(index)
}

func (c comparedCluster) LastCommitted(ctx context.Context) (kv.Index, error) {
	ctx, cancel := context.WithTimeout(ctx, peercall.Timeout(c.cfg.ElectionTimeout))
	defer cancel()
	err := c.replica.ReadIndex(ctx) // unlike a barrier, this also works on a quarantined member
	return c.LastApplied(), err
}

func (c comparedCluster) Quarantine(ctx context.Context, m kv.Member, at kv.Index) {
	if m.ID == c.id {
		c.path.DiffersAt(at)
		return
	}
	_, _ = c.request(ctx, m, hashesRequest{Indexes: []kv.Index{at}, Differing: m.ID}) // the next round repeats a failed call
}

func (c comparedCluster) request(ctx context.Context, m kv.Member, r hashesRequest) (consistency.Hashes, error) {
	response, err := peercall.Member(ctx, c.peerClient(), m, r, func(r *hashesResponse) kv.MemberID {
		if r.Hashes == nil {
			return 0
		}
		return r.Hashes.Member
	})
	if err != nil {
		return consistency.Hashes{}, err
	}
	return *response.Hashes, nil
}

// SetAlarm implements [consistency.Cluster]. It fails if this member is not the leader.
func (c comparedCluster) SetAlarm(ctx context.Context, a kv.Alarm, raised bool) (changed bool, err error) {
	l := leader(c)
	term, _, leads := l.Leading()
	if !leads {
		return false, kv.ErrNotLeader
	}
	ctx, cancel := context.WithTimeout(ctx, peercall.Timeout(c.cfg.ElectionTimeout))
	defer cancel()
	result, err := l.ProposeAsLeader(ctx, term, machine.EncodeAlarm(nil, a, raised))
	if err != nil {
		return false, err
	}
	return alarmResult(result)
}

var _ consistency.Cluster = comparedCluster{}

func (n *Node) newComparison() *consistency.Checker {
	return consistency.New(consistency.Config{Cluster: comparedCluster{Node: n}, Interval: 2 * n.cfg.ElectionTimeout, Logger: n.log})
}

func (n *Node) watchQuarantine(ctx context.Context) error {
	awaitMatch := func(ctx context.Context, from func() kv.Index) bool {
		return consistency.AwaitMatch(ctx, comparedCluster{Node: n}, n.id, from, n.cfg.ElectionTimeout)
	}
	return n.path.WatchQuarantine(ctx, awaitMatch, n.saveMismatch)
}

func (n *Node) serveHashes(_ context.Context, r hashesRequest) (hashesResponse, error) {
	if r.Differing == n.id && len(r.Indexes) > 0 {
		n.path.DiffersAt(r.Indexes[0])
	}
	return hashesResponse{Hashes: n.stateHashes(r.Indexes)}, nil
}

// stateHashes returns the hashes of this member's state at the log indexes in at. It omits indexes
// whose hash is no longer known.
func (n *Node) stateHashes(at []kv.Index) *consistency.Hashes {
	last, _ := n.machine.Hash()
	h := &consistency.Hashes{Member: n.id, LastApplied: kv.Index(last), At: map[kv.Index]uint64{}}
	for _, index := range at[:min(len(at), consistency.MaxIndexes)] {
		if hash, ok := n.machine.HashAt(index); ok {
			h.At[index] = hash
		}
	}
	return h
}
