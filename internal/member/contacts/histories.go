package contacts

import (
	"cmp"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/kv"
)

const (
	// otherExpiry is how long to remember a peer from a conflicting cluster after it stops
	// responding; see [Histories].
	otherExpiry = 10 * time.Minute
	maxOthers   = 64

	// neighbourRounds is how long the status message ([Card]) of another member of this cluster is
	// kept. The unit is [HistoriesConfig.Interval].
	neighbourRounds = 6 * slowRounds
	// decisionRounds is how long a member keeps telling its peers that the operator has chosen to
	// keep its data; see [Card.Decided]. The unit is [HistoriesConfig.Interval].
	decisionRounds = 12 * slowRounds
	// silentRounds is how many requests in a row a peer must miss to count as gone. One is not
	// enough, because a running peer can miss a request too.
	silentRounds = 4
)

// HistoriesConfig configures [Histories].
type HistoriesConfig struct {
	Member kv.MemberID
	// Keep and Rejoin are the options with which an operator resolves a conflict between clusters.
	// Keep retains the data of this member, and Rejoin discards it.
	Keep, Rejoin bool
	// Interval is the election timeout.
	Interval time.Duration
	// Save durably replaces the saved state.
	Save func(memberfile.Branches) error
	// Changed is called after a change of [Histories.Conflict]. It must not block.
	Changed func()
	Logger  *slog.Logger
}

// Conflict describes the situation in which a disaster recovery has split a cluster into several
// clusters with separate data; see [Histories].
type Conflict struct {
	Found string
	// Reject is true if this member must reject writes. This happens in a recovered cluster once
	// the old cluster has been seen with a leader.
	Reject bool
	// BothRecovered is true if this cluster and a conflicting one were created by separate disaster
	// recoveries.
	BothRecovered bool
	// KeepIgnored is true if the operator's option to keep this member's data
	// ([HistoriesConfig.Keep]) has no effect, because it was set before the conflict was detected.
	KeepIgnored bool
}

// Histories detects that the original cluster still runs beside a cluster that was recovered from
// its data. Each of the two clusters is called a history.
//
// An operator must choose which one to keep. A member cannot know whether the recovery was a real
// failover, or only a test during a network partition.
//
// All methods are safe for concurrent use.
type Histories struct {
	cfg      HistoriesConfig
	conflict atomic.Pointer[Conflict]

	mu         sync.Mutex
	recoveries []memberfile.Recovery // replaced, never modified
	others     map[kv.MemberID]*other
	neighbours map[kv.MemberID]neighbour
	saved      memberfile.Branches
	saveFailed bool
	decided    time.Time // when an operator selected the data of this member; zero if that no longer applies
}

// other is a member of another history.
type other struct {
	memberfile.Other
	last time.Time // the time of its last card, or the start of this process
	led  time.Time // the time of its last card with a leader; zero if this process has received none
	// abandoned is true if an operator has decided to give up the peer's cluster. The peer is then
	// forgotten once it stops responding.
	abandoned bool
	missed    int   // rounds since its last card
	lastWrite int64 // see [Card.LastWrite]
}

// neighbour contains the latest self-description ([Card]) of another member of the same cluster.
type neighbour struct {
	*Card
	at time.Time
}

// NewHistories returns a tracker for disaster recoveries, and for the conflicts between clusters
// that they cause. The second argument is the state that the member saved in its previous run.
func NewHistories(cfg HistoriesConfig, saved memberfile.Branches) *Histories {
	h := &Histories{
		cfg: cfg, recoveries: saved.Recoveries, saved: saved, others: map[kv.MemberID]*other{}, neighbours: map[kv.MemberID]neighbour{},
	}
	for _, o := range saved.Others {
		h.others[kv.MemberID(o.Member)] = &other{Other: o, last: time.Now()}
	}
	if cfg.Keep && saved.Keepable {
		h.decided = time.Now()
		h.abandon(h.decided)
	}
	h.update()
	return h
}

// Conflict describes the other clusters that a disaster recovery has split from this one. It
// returns nil if none is known. It does not block.
func (h *Histories) Conflict() *Conflict { return h.conflict.Load() }

// LastWriteOfOthers returns the latest [Card.LastWrite] of the conflicting clusters, or 0.
func (h *Histories) LastWriteOfOthers() (latest int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, o := range h.others {
		latest = max(latest, o.lastWrite)
	}
	return latest
}

// Recoveries returns the disaster recoveries that this member's cluster has gone through. The
// caller must not change the result.
func (h *Histories) Recoveries() []memberfile.Recovery {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.recoveries
}

// Sender identifies the member from which a request comes, and the last disaster recovery of its
// cluster.
type Sender struct {
	Member kv.MemberID `json:"member,string"`
	// Recovery is the ID of the last recovery, or 0.
	Recovery uint64 `json:"recovery,string"`
}

// Sender returns the [Sender] with which this member identifies itself in requests to other
// members.
func (h *Histories) Sender() Sender {
	s := Sender{Member: h.cfg.Member}
	if all := h.Recoveries(); len(all) > 0 {
		s.Recovery = all[len(all)-1].ID
	}
	return s
}

// Excludes reports whether the sender of a request no longer belongs to this cluster because of a
// disaster recovery. The second argument is the current member list.
func (h *Histories) Excludes(s Sender, members []kv.Member) bool {
	all := h.Recoveries()
	if len(all) == 0 || all[len(all)-1].ID == s.Recovery {
		return false
	}
	// Exclude the sender if the cluster was last recovered from the sender's own data. The sender
	// does not know of that recovery, so it must be running on an old copy of its data.
	if recovered(all[len(all)-1:], s.Member) {
		return true
	}
	// Exclude the sender unless it is in the member list. A listed member has just not learned of
	// the disaster recovery yet.
	return !slices.ContainsFunc(members, func(m kv.Member) bool { return m.ID == s.Member })
}

// recovered reports whether one of the given disaster recoveries has rebuilt the cluster from the
// data of the member with the given ID.
func recovered(all []memberfile.Recovery, id kv.MemberID) bool {
	return slices.ContainsFunc(all, func(r memberfile.Recovery) bool { return kv.MemberID(r.Member) == id })
}

// relation says whether a disaster recovery has put two members into separate clusters.
type relation uint8

const (
	same    relation = iota
	adopted          // the same, and this member has just learned of a recovery
	differs
	unknown // one of the members has no data
)

// compare determines from the cards own and c whether two members belong to the same history. If
// they do not, it also returns the recoveries that only own lists (mine) and that only c lists
// (theirs). The stored data of a member can lack recoveries of its own cluster, if an old release
// has written it. In that case compare decides by the member lists, which is possible because
// a recovery removes all members except the recovered one.
func compare(own, c *Card) (_ relation, mine, theirs []memberfile.Recovery) {
	mine = own.Recoveries
	theirs = c.Recoveries
	for len(mine) > 0 && len(theirs) > 0 && mine[0].ID == theirs[0].ID {
		mine = mine[1:]
		theirs = theirs[1:]
	}
	joined := func(id kv.MemberID, cluster *Card, after []memberfile.Recovery) bool {
		_, listed := cluster.Members[id]
		return listed && !recovered(after, id)
	}
	switch {
	case len(theirs) == 0 && len(mine) == 0:
		return same, nil, nil
	case len(theirs) == 0 && joined(c.Member, own, mine):
		return same, nil, nil
	case len(mine) == 0 && joined(own.Member, c, theirs):
		return adopted, nil, nil
	case len(own.Members) == 0 || len(c.Members) == 0:
		return unknown, nil, nil
	}
	return differs, mine, theirs
}

// observe compares this member's status message with one from another process. It records whether
// both are in the same cluster, or whether a disaster recovery has separated them.
func (h *Histories) observe(own, c *Card) relation {
	r, mine, theirs := compare(own, c)
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	switch r {
	case adopted:
		h.recoveries = c.Recoveries
		fallthrough
	case same:
		if _, listed := own.Members[c.Member]; listed && c.Member != own.Member {
			h.neighbours[c.Member] = neighbour{Card: c, at: now}
			if c.Decided > 0 {
				h.abandon(now.Add(-c.Decided))
			}
		}
		h.forget(c.Address.Addrs)
	case differs:
		delete(h.neighbours, c.Member)
		o := h.others[c.Member]
		if o == nil {
			if len(h.others) >= maxOthers {
				return r
			}
			o = new(other)
			h.others[c.Member] = o
		}
		o.Other = memberfile.Other{
			Member: uint64(c.Member), Name: c.Name, Addrs: c.Address.Addrs, Older: len(mine) > 0, Newer: len(theirs) > 0,
			HadLeader: o.HadLeader || c.Leader,
		}
		o.last = now
		o.lastWrite = c.LastWrite
		o.missed = 0
		if c.Leader { // the other history is in use, so an earlier decision of an operator no longer applies
			o.led = now
			o.abandoned = false
			h.decided = time.Time{}
		}
	}
	h.update()
	return r
}

// Rejoins records that the process at these peer addresses has discarded its data to join this
// member's cluster. The process then no longer counts as a member of a conflicting cluster.
func (h *Histories) Rejoins(addrs []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.forget(addrs)
	h.update()
}

// forget removes the peers with the given addresses from the known members of conflicting clusters.
func (h *Histories) forget(addrs []string) {
	count := len(h.others)
	maps.DeleteFunc(h.others, func(_ kv.MemberID, o *other) bool { return overlap(o.Addrs, addrs) })
	if len(h.others) < count {
		// A peer has left the conflicting cluster to join ours, so assume that the operator has
		// abandoned that cluster. Otherwise, a dead member of it would keep the conflict open
		// forever.
		h.abandon(time.Now())
	}
}

// abandon records an operator's decision, made at the given time, to give up the clusters that
// conflict with this one.
func (h *Histories) abandon(decided time.Time) {
	for _, o := range h.others {
		// Mark the peer as abandoned, unless it has reported a leader after the operator decided to
		// give up its cluster. A leader shows that this cluster is still in use.
		o.abandoned = o.abandoned || !o.led.After(decided)
	}
}

// describe adds the past disaster recoveries and the known conflicts with other clusters to an
// outgoing status message.
func (h *Histories) describe(c *Card) {
	h.mu.Lock()
	defer h.mu.Unlock()
	c.Recoveries = h.recoveries
	c.Others = h.ownOthers()
	if !h.decided.IsZero() {
		c.Decided = max(1, time.Since(h.decided))
	}
}

func (h *Histories) ownOthers() (all []memberfile.Other) {
	for _, id := range slices.Sorted(maps.Keys(h.others)) {
		all = append(all, h.others[id].Other)
	}
	return all
}

// allOthers returns the members that a disaster recovery has separated from this cluster. It
// includes those that this member has found, and those that its peers have reported.
func (h *Histories) allOthers() []memberfile.Other {
	all := h.ownOthers()
	for _, id := range slices.Sorted(maps.Keys(h.neighbours)) {
		all = append(all, h.neighbours[id].Others...)
	}
	return all
}

// targets returns the addresses of former members that a disaster recovery has separated from this
// cluster. These members may still be running.
func (h *Histories) targets() (addrs []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, r := range h.recoveries {
		addrs = append(addrs, r.Addrs...)
	}
	for _, o := range h.allOthers() {
		addrs = append(addrs, o.Addrs...)
	}
	return addrs
}

// endRound forgets outdated status messages and silent peers. Call it after each round of status
// messages, with the time at which the round began.
func (h *Histories) endRound(began time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	maps.DeleteFunc(h.neighbours, func(_ kv.MemberID, n neighbour) bool { return began.Sub(n.at) > neighbourRounds*h.cfg.Interval })
	if began.Sub(h.decided) > decisionRounds*h.cfg.Interval {
		h.decided = time.Time{}
	}
	maps.DeleteFunc(h.others, func(_ kv.MemberID, o *other) bool {
		if o.last.Before(began) {
			o.missed++
		}
		if o.abandoned {
			return o.missed >= silentRounds
		}
		// Forget a peer that has been silent for too long, unless we reject writes because of it.
		// Silence does not prove that a split brain is over.
		return began.Sub(o.last) > otherExpiry && !stopsWrites(o.Other)
	})
	h.update()
}

// stopsWrites reports whether this member must reject writes because of a split brain. The evidence
// is a peer that was left out of a disaster recovery, but has had a leader of its own.
func stopsWrites(o memberfile.Other) bool { return o.Older && o.HadLeader }

// update recomputes whether another cluster conflicts with this one, and saves any change to disk.
// mu must be held.
func (h *Histories) update() {
	var next *Conflict
	if all := h.allOthers(); len(all) > 0 {
		next = &Conflict{
			Found:         describeOthers(all),
			Reject:        slices.ContainsFunc(all, stopsWrites),
			KeepIgnored:   h.cfg.Keep && h.decided.IsZero(),
			BothRecovered: slices.ContainsFunc(all, func(o memberfile.Other) bool { return o.Older && o.Newer }),
		}
	}
	state := memberfile.Branches{Recoveries: h.recoveries, Others: h.ownOthers()}
	// If there is a conflict between clusters, allow the next start to discard this member's data
	// (option Rejoin) or to keep it (option Keep). Do not allow an option that is already set now,
	// because the operator may have forgotten to remove it.
	state.Discardable = next != nil && !h.cfg.Rejoin
	state.Keepable = next != nil && !h.cfg.Keep
	if !reflect.DeepEqual(state, h.saved) {
		err := h.cfg.Save(state)
		if err == nil {
			h.saved = state
		} else if !h.saveFailed {
			h.cfg.Logger.Warn("cannot save the known histories of the cluster; retrying", "error", err)
		}
		h.saveFailed = err != nil
	}
	old := h.conflict.Swap(next)
	if !reflect.DeepEqual(old, next) {
		h.cfg.Changed()
	}
}

func describeOthers(all []memberfile.Other) string {
	all = slices.SortedStableFunc(slices.Values(all), func(a, b memberfile.Other) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Member, b.Member))
	})
	all = slices.CompactFunc(all, func(a, b memberfile.Other) bool {
		sameMachine := a.Name == b.Name && a.Newer == b.Newer && overlap(a.Addrs, b.Addrs) // a rejoin changes only the ID
		return a.Member == b.Member || sameMachine
	})
	var original, branched []string
	for _, o := range all {
		text := fmt.Sprintf("%q at %s", o.Name, strings.Join(o.Addrs, " and "))
		if o.Newer {
			branched = append(branched, text)
		} else {
			original = append(original, text)
		}
	}
	var parts []string
	if len(original) > 0 {
		parts = append(parts, "the cluster from before the recovery ("+strings.Join(original, ", ")+")")
	}
	if len(branched) > 0 {
		parts = append(parts, "a recovered copy of this cluster ("+strings.Join(branched, ", ")+")")
	}
	return strings.Join(parts, " and ")
}
