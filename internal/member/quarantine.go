package member

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/concord-kv/concord/internal/member/leader/consistency"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// comparedCluster implements [consistency.Cluster]: the leader compares the data of members.
type comparedCluster struct{ *Node }

var _ consistency.Cluster = comparedCluster{}

func (c comparedCluster) IsLeader() bool { return c.replica.Leadership().Term != 0 }

func (c comparedCluster) Members() []kv.Member { return c.machine.Members() }

func (c comparedCluster) Hashes(ctx context.Context, m kv.Member, at []kv.Index) (consistency.Hashes, error) {
	if m.ID == c.id {
		return *c.stateHashes(at), nil
	}
	response, err := peercall.Member(ctx, c.peerClient(), m, hashesRequest{at}, func(r *hashesResponse) kv.MemberID {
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
	result, err := l.ProposeAsLeader(ctx, term, machine.EncodeAlarm(nil, a, raised))
	if err != nil {
		return false, err
	}
	return alarmResult(result)
}

// stateHashes returns the hashes of this member's state at the log indexes in at. It omits indexes whose
// hash is no longer known.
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

// service records whether the member serves requests. A stopped or quarantined member rejects them.
type service struct {
	quarantined atomic.Bool
	// stopped is closed when the member stops serving. A new channel replaces it when the member resumes.
	stopped atomic.Pointer[chan struct{}]
	mu      sync.Mutex
}

func (s *service) resume() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopped.Store(new(make(chan struct{})))
	s.quarantined.Store(false)
}

func (s *service) stop(quarantine bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.quarantined.Store(quarantine)
	select {
	case <-*s.stopped.Load():
	default:
		close(*s.stopped.Load())
	}
}

// stopServing ends all reads and watches. If the parameter quarantine is true, the member can serve
// requests again later. Otherwise the stop is permanent.
func (n *Node) stopServing(quarantine bool) {
	n.service.stop(quarantine)
	if n.watches != nil {
		n.watches.Wake()
	}
}

// Stopped returns a channel that is closed when the member no longer serves requests.
func (h watchHost) Stopped() <-chan struct{} { return *h.node.service.stopped.Load() }

// StopReason returns why the member does not serve requests.
func (h watchHost) StopReason() error { return h.node.stopReason() }

func (n *Node) stopReason() error {
	select {
	case <-n.done:
		return kv.ErrClosed
	default:
		return kv.ErrQuarantined
	}
}

func (n *Node) checkServing() error {
	select {
	case <-*n.service.stopped.Load():
		return n.stopReason()
	default:
		return nil
	}
}

// watchAlarms quarantines the member while the cluster has a data mismatch alarm for it.
func (n *Node) watchAlarms(ctx context.Context) error {
	alarm := kv.Alarm{Member: n.id, Type: kv.AlarmDataMismatch}
	for {
		changed := n.machine.ConfigChanged()
		raised := slices.Contains(n.machine.Alarms(), alarm)
		switch quarantined := n.service.quarantined.Load(); {
		case raised && !quarantined && n.replica.Status().LostIndex != 0: // the replica has logged the cause
			n.stopServing(true)
		case raised && !quarantined:
			n.stopServing(true)
			n.log.Error("data mismatch: the data of this member differs from the data of a majority, so it does not serve requests; " +
				"start it with --rejoin to copy the data from the other members")
		case !raised && quarantined:
			n.service.resume()
			n.log.Warn("data mismatch alarm cleared; this member serves requests again")
		}
		if err := n.saveMismatch(); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}
