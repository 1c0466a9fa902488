// Package consistency compares the replicated state of the members. Each member computes a running
// hash over the effects of all log entries, which must be the same on all members at the same log
// index. [Compare] finds the members whose hash differs from the majority. A [Checker] runs on
// every member and acts only on the leader: it requests the hashes, and raises and clears the
// alarms that prevent members from serving wrong data. A member that knows of its own difference
// uses [AwaitMatch] to learn when it has ended.
package consistency

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/sys/attempts"
	"github.com/concord-kv/concord/internal/sys/backoff"
	"github.com/concord-kv/concord/kv"
)

// Cluster gives a Checker access to the cluster. Each method limits its own duration, because the
// right limit depends on the distance between the members.
type Cluster interface {
	// IsLeader reports whether this member is the leader.
	IsLeader() bool
	// Members returns all members, including this one.
	Members() []kv.Member
	// Connected reports whether this member has a connection to another one.
	Connected(kv.MemberID) bool
	// Hashes asks the member m for the hash of its state at each of the given log indexes. Hashes
	// is called concurrently.
	Hashes(ctx context.Context, m kv.Member, at []kv.Index) (Hashes, error)
	// LastApplied returns the index of the last log entry that this member has applied.
	LastApplied() kv.Index
	// LastCommitted returns the commit index, confirmed by a majority. No entry that was committed
	// before the call has a higher index.
	LastCommitted(context.Context) (kv.Index, error)
	// Quarantine tells the member m to stop serving clients, because its state differs from the
	// majority's at the given log index. Unlike an alarm, this direct message needs no committed
	// log entry.
	Quarantine(ctx context.Context, m kv.Member, at kv.Index)
	// Alarms returns the active alarms.
	Alarms() []kv.Alarm
	// SetAlarm raises or clears an alarm.
	SetAlarm(ctx context.Context, a kv.Alarm, raised bool) (changed bool, err error)
}

// Hashes contains the state hashes of a member. Members exchange it as JSON.
type Hashes struct {
	Member kv.MemberID `json:"member"`
	// LastApplied is the index of the last log entry that the member has applied.
	LastApplied kv.Index `json:"newest"`
	// At maps the requested log indexes to the state hashes at these indexes. Hashes that the
	// member has discarded are missing.
	At map[kv.Index]uint64 `json:"at,omitempty"`
}

// NoMajorityAlarm returns the alarm that is raised when no majority of the members has the same
// replicated state. This alarm stops the whole cluster. Its member ID is 0, which distinguishes it
// from an alarm that an operator raises.
func NoMajorityAlarm() kv.Alarm { return kv.Alarm{Type: kv.AlarmCorrupt} }

// MismatchAlarm returns the alarm that quarantines a member whose state differs from that of the
// majority.
func MismatchAlarm(id kv.MemberID) kv.Alarm { return kv.Alarm{Member: id, Type: kv.AlarmDataMismatch} }

// MaxIndexes is the maximum number of log indexes in one request for hashes.
const MaxIndexes = 2

// HashInterval is a distance in log entries. If a log index is a multiple of HashInterval, members
// keep the state hash for this index longer than other hashes.
const HashInterval = 256

// Config configures a Checker. Cluster is required.
type Config struct {
	Cluster Cluster
	// Interval is the time between two comparisons of the members' state hashes; 0 means 2s.
	Interval time.Duration
	// Logger receives a line for each difference between the members, and for each changed alarm.
	// It may be nil.
	Logger *slog.Logger
}

// maxNoMajority is how many comparisons in a row must fail before the NoMajorityAlarm is raised. A
// comparison fails if no majority of the voters has the same state hash. The delay gives an
// unreachable member time to return, because its hash could complete a majority.
const maxNoMajority = 3

var errNoHashes = errors.New("no majority of the voters has reported its hash for the same log index")

// Checker compares the replicated state of all members while this member is the leader.
type Checker struct {
	cfg Config
	// disputedAt is the first log index at which the voters' state hashes differed so much that no
	// hash had a majority. It is 0 if there is no such index. Only Run changes it.
	disputedAt atomic.Uint64

	// Owned by Run.
	indexes    []kv.Index // of the next request
	noMajority int        // number of consecutive comparisons without a majority
	failure    error      // of the current round

	failedAlarms attempts.Reminder
	lastLogged   string      // last logged difference
	lastSlow     kv.MemberID // the slow member that was compared last
	// clearFrom maps each alarm to the lowest log index at which equal state hashes may clear the
	// alarm. Equal hashes at a lower index prove nothing, because they may be from before the state
	// of the member diverged.
	clearFrom map[kv.Alarm]kv.Index
}

// New returns a Checker.
func New(cfg Config) *Checker {
	cfg.Interval = cmp.Or(cfg.Interval, 2*time.Second)
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	return &Checker{cfg: cfg, clearFrom: map[kv.Alarm]kv.Index{}}
}

// Run periodically compares the replicated state of all members until ctx ends. It returns nil.
func (c *Checker) Run(ctx context.Context) error {
	ticker := time.NewTicker(c.cfg.Interval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		c.failure = nil
		if c.cfg.Cluster.IsLeader() {
			c.check(ctx)
		} else {
			c.follow()
		}
		attempts.Record(ctx, "the comparison of the members' data", c.failure)
	}
}

// follow runs periodically on a follower. It resets the state that only a leader needs for
// comparing hashes.
func (c *Checker) follow() {
	c.indexes = nil
	c.noMajority = 0
	c.lastLogged = ""
	clear(c.clearFrom)
	// Reset c.disputedAt only after an alarm has recorded that the state hashes differ. Until then,
	// the field keeps this member from sending snapshots of possibly wrong data if it is elected
	// again.
	recordsDifference := func(a kv.Alarm) bool { return a == NoMajorityAlarm() || a.Type == kv.AlarmDataMismatch }
	if slices.ContainsFunc(c.cfg.Cluster.Alarms(), recordsDifference) {
		c.disputedAt.Store(0)
	}
}

// check runs periodically on the leader, and compares the state hashes of the members. Each call
// also chooses the log indexes at which the next call compares them.
func (c *Checker) check(ctx context.Context) {
	members := c.cfg.Cluster.Members()
	c.clearStaleAlarms(ctx, members)
	c.trackAlarms()
	indexes := c.indexes
	responses := requestHashes(ctx, c.cfg.Cluster, members, indexes)
	c.indexes = indexesUpTo(majorityApplied(members, responses))
	if len(members) < 2 {
		c.disputedAt.Store(0)
		return
	}
	for _, m := range members {
		if _, responded := responses[m.ID]; !responded && c.cfg.Cluster.Connected(m.ID) {
			c.reportSkipped(m.ID, "it is connected, but does not report its hash")
		}
	}
	c.checkMembersAhead(ctx, members, responses)
	noMajority, compared := false, false
	for _, index := range indexes {
		result := c.compareAt(ctx, members, responses, index)
		c.trackDispute(index, &result)
		isConclusive := result.NoMajority || len(result.Matching) > 0
		if isConclusive { // the indexes ascend, so the newest result decides
			noMajority = result.NoMajority
			compared = true
		}
	}
	if compared {
		c.countNoMajority(ctx, noMajority)
	} else {
		c.failure = cmp.Or(c.failure, errNoHashes)
	}
	if len(indexes) > 0 {
		c.checkSlowMember(ctx, members, responses, slices.Max(indexes))
	}
}

// reportSkipped makes the current round fail, because a running member could serve wrong data
// unnoticed. The status already shows a member without a connection.
func (c *Checker) reportSkipped(id kv.MemberID, why string) {
	c.failure = cmp.Or(c.failure, fmt.Errorf("member %v is not compared: %s", id, why))
}

// checkMembersAhead quarantines each member that has applied entries that the majority has lost.
// Comparing state hashes would reveal the loss only later, when the cluster reaches the same log
// index again.
func (c *Checker) checkMembersAhead(ctx context.Context, members []kv.Member, responses map[kv.MemberID]Hashes) {
	applied := c.cfg.Cluster.LastApplied()
	ahead := slices.DeleteFunc(slices.Clone(members), func(m kv.Member) bool { return responses[m.ID].LastApplied <= applied })
	if len(ahead) == 0 {
		return
	}
	// Ask a majority to confirm the commit index. This leader's applied index is not enough,
	// because a healthy follower may apply entries faster, or follow a newer leader.
	committed, err := c.cfg.Cluster.LastCommitted(ctx)
	if err != nil {
		return // the next round asks again
	}
	for _, m := range ahead {
		index := responses[m.ID].LastApplied
		// Only a member that has applied more than the majority has committed holds lost entries.
		// The terms would not reveal the loss, because a majority that has lost data can reuse a
		// term number.
		if index <= committed {
			continue
		}
		if !slices.Contains(c.cfg.Cluster.Alarms(), MismatchAlarm(m.ID)) {
			c.cfg.Logger.Error("acknowledged writes were lost: a member has applied entries that the leader lacks; keep its data directory",
				"name", m.Name, "index", index, "committed", committed)
		}
		c.cfg.Cluster.Quarantine(ctx, m, index)
		c.raiseAlarm(ctx, MismatchAlarm(m.ID))
	}
}

// trackAlarms records the applied index at which this leader first sees each alarm. State hashes
// from before that index cannot clear the alarm.
func (c *Checker) trackAlarms() {
	alarms := c.cfg.Cluster.Alarms()
	applied := c.cfg.Cluster.LastApplied() // after the alarms, so that it includes their entries
	maps.DeleteFunc(c.clearFrom, func(a kv.Alarm, _ kv.Index) bool { return !slices.Contains(alarms, a) })
	for _, a := range alarms {
		if _, known := c.clearFrom[a]; !known {
			// Only state hashes from the current applied index on may clear the alarm. This leader
			// may not know where the data diverged, but it cannot have been after this index.
			c.clearFrom[a] = applied
		}
	}
}

// FoundNoMajority reports whether the members' state hashes differ, and no hash has a majority. It
// is true from the first such comparison, before the [NoMajorityAlarm] is raised, until a majority
// agrees again.
func (c *Checker) FoundNoMajority() bool { return c.disputedAt.Load() != 0 }

// trackDispute records whether the state is disputed, which means that no state hash has a majority
// of the voters. The leader sends no snapshots during a dispute.
//
// The log index must be recent. Members discard old hashes, and missing hashes could look like a
// dispute.
func (c *Checker) trackDispute(index kv.Index, result *Comparison) {
	switch {
	case result.NoMajority:
		c.disputedAt.CompareAndSwap(0, uint64(index))
	case len(result.Matching) > 0 && uint64(index) >= c.disputedAt.Load():
		c.disputedAt.Store(0)
	}
}

// countNoMajority counts the consecutive comparisons in which no majority of the voters had the
// same state hash. It raises the NoMajorityAlarm when the count reaches [maxNoMajority].
func (c *Checker) countNoMajority(ctx context.Context, noMajority bool) {
	if !noMajority {
		c.noMajority = 0
		return
	}
	c.noMajority++
	if c.noMajority >= maxNoMajority {
		c.raiseAlarm(ctx, NoMajorityAlarm())
	}
}

// checkSlowMember verifies the data of a member that lags too far behind for the regular hash
// comparison. It uses older log indexes, which that member has applied.
func (c *Checker) checkSlowMember(ctx context.Context, members []kv.Member, responses map[kv.MemberID]Hashes, compared kv.Index) {
	var slow []kv.MemberID
	var responding []kv.Member
	for _, m := range members {
		h, responds := responses[m.ID]
		if !responds || h.LastApplied == 0 {
			continue
		}
		responding = append(responding, m)
		if h.LastApplied < compared {
			slow = append(slow, m.ID)
		}
	}
	if len(slow) == 0 {
		return
	}
	// Check the slow members in turn, in the order of their IDs. Checking only one per call limits
	// the number of requests.
	slices.Sort(slow)
	next, _ := slices.BinarySearch(slow, c.lastSlow+1)
	c.lastSlow = slow[next%len(slow)]
	indexes := indexesUpTo(responses[c.lastSlow].LastApplied)
	older := requestHashes(ctx, c.cfg.Cluster, responding, indexes)
	var checked []kv.MemberID
	for _, index := range indexes {
		result := c.compareAt(ctx, members, older, index)
		checked = slices.Concat(checked, result.Matching, result.Differing)
	}
	if !slices.Contains(checked, c.lastSlow) {
		c.reportSkipped(c.lastSlow, "it is so far behind that no majority has a hash for its log index")
	}
}

// compareAt compares the hashes at one index, and raises and clears the alarms that follow from the
// result.
func (c *Checker) compareAt(ctx context.Context, members []kv.Member, responses map[kv.MemberID]Hashes, index kv.Index) Comparison {
	result := Compare(members, hashesAt(responses, index))
	if len(result.Groups) > 1 {
		c.logDifference(index, &result)
	}
	// Tell each member whose data differs to stop serving clients. Do this before raising the
	// alarms, because the cluster may be unable to commit an alarm.
	for _, m := range members {
		if slices.Contains(result.Differing, m.ID) {
			c.cfg.Cluster.Quarantine(ctx, m, index)
		}
	}
	allRaised := true
	for _, id := range result.Differing {
		c.raiseAlarm(ctx, MismatchAlarm(id))
		allRaised = allRaised && slices.Contains(c.cfg.Cluster.Alarms(), MismatchAlarm(id))
	}
	for _, id := range result.Matching {
		c.clearAlarm(ctx, MismatchAlarm(id), index)
	}
	// NoMajorityAlarm blocks all members from serving data. Clear it only after each member with
	// wrong data is blocked by its own alarm.
	if len(result.Matching) > 0 && allRaised {
		c.clearAlarm(ctx, NoMajorityAlarm(), index)
	}
	return result
}

// raiseAlarm raises an alarm about differing state hashes. Call it for each mismatch, even if the
// alarm is already active.
func (c *Checker) raiseAlarm(ctx context.Context, a kv.Alarm) {
	// Hashes from before this mismatch must not clear the alarm; see trackAlarms.
	delete(c.clearFrom, a)
	c.setAlarm(ctx, a, true)
}

// clearAlarm clears a data mismatch alarm after the members' state hashes have matched at the given
// log index.
func (c *Checker) clearAlarm(ctx context.Context, a kv.Alarm, matched kv.Index) {
	from, known := c.clearFrom[a]
	// Ignore state hashes that matched before the log index in c.clearFrom, because the data may
	// have diverged since then.
	if known && matched >= from {
		c.setAlarm(ctx, a, false)
	}
}

// AwaitMatch waits until this member has the same state hash as a majority of the voters. It
// returns false if ctx ends first.
//
// It ignores matches at log indexes below from(). The interval is the longest pause between two
// comparisons.
func AwaitMatch(ctx context.Context, cluster Cluster, self kv.MemberID, from func() kv.Index, interval time.Duration) bool {
	var indexes []kv.Index
	for pause := time.Millisecond; ; pause = backoff.Next(pause, 0, interval) {
		members := slices.DeleteFunc(slices.Clone(cluster.Members()), func(m kv.Member) bool { return m.Learner && m.ID != self })
		responses := requestHashes(ctx, cluster, members, indexes)
		for _, index := range indexes {
			if index >= from() && slices.Contains(Compare(members, hashesAt(responses, index)).Matching, self) {
				return true
			}
		}
		indexes = indexesUpTo(min(responses[self].LastApplied, majorityApplied(members, responses)))
		select {
		case <-ctx.Done():
			return false
		case <-time.After(pause):
		}
	}
}

func requestHashes(ctx context.Context, cluster Cluster, members []kv.Member, indexes []kv.Index) map[kv.MemberID]Hashes {
	var mu sync.Mutex
	var requests sync.WaitGroup
	responses := map[kv.MemberID]Hashes{}
	for _, member := range members {
		requests.Go(func() {
			if h, err := cluster.Hashes(ctx, member, indexes); err == nil {
				mu.Lock()
				defer mu.Unlock()
				responses[member.ID] = h
			}
		})
	}
	requests.Wait()
	return responses
}

// majorityApplied returns the highest index that a majority of the voters has applied. Hashes at
// this index can be compared without waiting for a slow member.
func majorityApplied(members []kv.Member, responses map[kv.MemberID]Hashes) kv.Index {
	var applied []kv.Index
	voters := 0
	for _, m := range members {
		if m.Learner {
			continue
		}
		voters++
		if last := responses[m.ID].LastApplied; last > 0 {
			applied = append(applied, last)
		}
	}
	if len(applied) == 0 {
		return 0
	}
	slices.Sort(applied)
	majority := voters/2 + 1
	// If fewer than a majority of the voters have responded, use the lowest applied index among
	// them.
	return applied[max(0, len(applied)-majority)]
}

// indexesUpTo returns the log indexes at which to compare state hashes, in ascending order. The
// highest is the given index.
func indexesUpTo(last kv.Index) []kv.Index {
	// Also compare at the last multiple of HashInterval, in case members have discarded the newer
	// state hash. They retain the hashes at these multiples longer.
	retained := last / HashInterval * HashInterval
	switch {
	case last == 0:
		return nil
	case retained == 0 || retained == last:
		return []kv.Index{last}
	}
	return []kv.Index{retained, last}
}

func hashesAt(responses map[kv.MemberID]Hashes, index kv.Index) map[kv.MemberID]uint64 {
	hashes := map[kv.MemberID]uint64{}
	for id, h := range responses {
		if hash, ok := h.At[index]; ok {
			hashes[id] = hash
		}
	}
	return hashes
}

// clearStaleAlarms clears the mismatch alarms of members that were removed.
func (c *Checker) clearStaleAlarms(ctx context.Context, members []kv.Member) {
	for _, a := range c.cfg.Cluster.Alarms() {
		if a.Type == kv.AlarmDataMismatch && !slices.ContainsFunc(members, func(m kv.Member) bool { return m.ID == a.Member }) {
			c.setAlarm(ctx, a, false)
		}
	}
}

func (c *Checker) setAlarm(ctx context.Context, a kv.Alarm, raised bool) {
	if slices.Contains(c.cfg.Cluster.Alarms(), a) == raised {
		return
	}
	changed, err := c.cfg.Cluster.SetAlarm(ctx, a, raised)
	switch {
	case err != nil:
		c.failure = fmt.Errorf("raise or clear the alarm %v: %w", a.Type, err)
		if c.failedAlarms.IsDue() {
			c.cfg.Logger.Warn("cannot raise or clear an alarm; retrying", "alarm", a.Type, "member", a.Member, "error", err)
		}
	case changed:
		c.failedAlarms.End()
		c.cfg.Logger.Warn("alarm changed", "alarm", a.Type, "member", a.Member, "raised", raised)
	}
}

// logDifference logs which members have different states. It logs nothing if its previous message
// described the same difference.
func (c *Checker) logDifference(index kv.Index, result *Comparison) {
	groups := result.String()
	if groups == c.lastLogged {
		return
	}
	c.lastLogged = groups
	c.cfg.Logger.Error("data mismatch: the members have different states", "index", index, "members", groups, "majority", !result.NoMajority)
}

// Comparison is the result of [Compare].
type Comparison struct {
	// Groups contains the members, grouped by hash. The first group has the most voters.
	Groups [][]kv.MemberID
	// Matching contains the members with the hash of the majority of all voters. Differing contains
	// the members with another hash. Both are empty without a majority.
	Matching, Differing []kv.MemberID
	// NoMajority is true if the hashes of voters differ and no hash has a majority of all voters.
	NoMajority bool
}

// String shows which members have equal state hashes. For example, "1, 2 against 3" means that
// members 1 and 2 agree, and member 3 differs.
func (c *Comparison) String() string {
	text := ""
	for i, group := range c.Groups {
		if i > 0 {
			text += " against "
		}
		for j, id := range group {
			if j > 0 {
				text += ", "
			}
			text += id.String()
		}
	}
	return text
}

// Compare compares the hashes of the members at one log index. Only voters count towards a
// majority. Members without a hash are not in the result.
func Compare(members []kv.Member, hashes map[kv.MemberID]uint64) (c Comparison) {
	groups := map[uint64][]kv.MemberID{}
	votes := map[uint64]int{}
	voters := 0
	for _, m := range members {
		if !m.Learner {
			voters++
		}
		hash, ok := hashes[m.ID]
		if !ok {
			continue
		}
		groups[hash] = append(groups[hash], m.ID)
		if !m.Learner {
			votes[hash]++
		}
	}
	order := slices.SortedFunc(maps.Keys(groups), func(a, b uint64) int {
		return cmp.Or(cmp.Compare(votes[b], votes[a]), cmp.Compare(len(groups[b]), len(groups[a])), cmp.Compare(groups[a][0], groups[b][0]))
	})
	for i, hash := range order {
		c.Groups = append(c.Groups, groups[hash])
		switch {
		case votes[order[0]] <= voters/2: // even the largest group is no majority
			c.NoMajority = len(order) > 1 && votes[order[1]] > 0
		case i == 0:
			c.Matching = groups[hash]
		default:
			c.Differing = append(c.Differing, groups[hash]...)
		}
	}
	return c
}
