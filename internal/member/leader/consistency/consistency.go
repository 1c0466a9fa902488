// Package consistency compares the replicated state of the members. Each member computes a running
// hash over the effects of all log entries, which must be the same on all members at the same log
// index. [Compare] finds the members whose hash differs from the majority. A [Checker] runs on
// every member and acts only on the leader: it requests the hashes, and raises and clears the
// alarms that prevent members from serving wrong data.
package consistency

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/kv"
)

// Cluster gives a Checker access to the cluster.
type Cluster interface {
	// IsLeader reports whether this member is the leader.
	IsLeader() bool
	// Members returns all members, including this one.
	Members() []kv.Member
	// Hashes requests the hashes at the given indexes from the member m. It is called concurrently.
	Hashes(ctx context.Context, m kv.Member, at []kv.Index) (Hashes, error)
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

// MaxIndexes is the maximum number of log indexes in one request for hashes.
const MaxIndexes = 2

// HashInterval selects the state hashes that a member retains longer: those at log indexes that are
// multiples of HashInterval.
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

// requestTimeout limits a request for state hashes, and a request to raise or clear an alarm.
const requestTimeout = time.Second

// maxNoMajority is how many comparisons in a row must fail before the NoMajorityAlarm is raised. A
// comparison fails if no majority of the voters has the same state hash. The delay gives an
// unreachable member time to return, because its hash could complete a majority.
const maxNoMajority = 3

// Checker compares the replicated state of all members while this member is the leader.
type Checker struct {
	cfg Config

	// Owned by Run.
	indexes    []kv.Index // of the next request
	noMajority int        // number of consecutive comparisons without a majority
	lastLogged string     // last logged difference
}

// New returns a Checker.
func New(cfg Config) *Checker {
	cfg.Interval = cmp.Or(cfg.Interval, 2*time.Second)
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	return &Checker{cfg: cfg}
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
		if c.cfg.Cluster.IsLeader() {
			c.check(ctx)
		} else {
			c.indexes, c.noMajority, c.lastLogged = nil, 0, ""
		}
	}
}

func (c *Checker) check(ctx context.Context) {
	members := c.cfg.Cluster.Members()
	c.clearStaleAlarms(ctx, members)
	indexes := c.indexes
	responses := c.requestHashes(ctx, members, indexes)
	c.indexes = nextIndexes(responses)
	if len(members) < 2 {
		return
	}
	noMajority := false
	for _, index := range indexes {
		result := Compare(members, hashesAt(responses, index))
		if len(result.Groups) > 1 {
			c.logDifference(index, &result)
		}
		noMajority = noMajority || result.NoMajority
		c.updateAlarms(ctx, &result)
	}
	if !noMajority {
		c.noMajority = 0
		return
	}
	c.noMajority++
	if c.noMajority >= maxNoMajority {
		c.setAlarm(ctx, NoMajorityAlarm(), true)
	}
}

func (c *Checker) requestHashes(ctx context.Context, members []kv.Member, indexes []kv.Index) map[kv.MemberID]Hashes {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var mu sync.Mutex
	var requests sync.WaitGroup
	responses := map[kv.MemberID]Hashes{}
	for _, member := range members {
		requests.Go(func() {
			if h, err := c.cfg.Cluster.Hashes(ctx, member, indexes); err == nil {
				mu.Lock()
				defer mu.Unlock()
				responses[member.ID] = h
			}
		})
	}
	requests.Wait()
	return responses
}

// nextIndexes returns the log indexes at which to request the state hashes next. One of them is the
// newest index that all responding members have applied. Members may soon discard the hash at that
// index. Therefore the result also contains the previous multiple of HashInterval, because members
// retain the hashes at these multiples longer.
func nextIndexes(responses map[kv.MemberID]Hashes) []kv.Index {
	last := kv.Index(0)
	for _, h := range responses {
		if h.LastApplied > 0 && (last == 0 || h.LastApplied < last) {
			last = h.LastApplied
		}
	}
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

func (c *Checker) updateAlarms(ctx context.Context, result *Comparison) {
	for _, id := range result.Differing {
		c.setAlarm(ctx, kv.Alarm{Member: id, Type: kv.AlarmDataMismatch}, true)
	}
	for _, id := range result.Matching {
		c.setAlarm(ctx, kv.Alarm{Member: id, Type: kv.AlarmDataMismatch}, false)
	}
	if len(result.Matching) > 0 { // last, so that no differing member serves requests
		c.setAlarm(ctx, NoMajorityAlarm(), false)
	}
}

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
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	changed, err := c.cfg.Cluster.SetAlarm(ctx, a, raised)
	switch {
	case err != nil:
		c.cfg.Logger.Warn("cannot raise or clear an alarm; retrying", "alarm", a.Type, "member", a.Member, "error", err)
	case changed:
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

// String lists the groups of members, for example "1, 2 against 3".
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
		case votes[order[0]] <= voters/2:
			c.NoMajority = len(order) > 1 && votes[order[1]] > 0
		case i == 0:
			c.Matching = groups[hash]
		default:
			c.Differing = append(c.Differing, groups[hash]...)
		}
	}
	return c
}
