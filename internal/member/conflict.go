package member

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/cluster/bootstrap"
	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/kv"
)

// ErrClusterConflict means that another cluster has the same name and secret, but other data.
var ErrClusterConflict = kv.Errorf(kv.FailedPrecondition, "another cluster has the same name and secret, but other data")

// resolveConflict has the directories renamed, because a member that was down during the conflict
// keeps its data despite --rejoin. A majority of such members would revive the unwanted cluster.
const resolveConflict = "stop all members whose data is not needed, rename their data directories, " +
	"and then start them with --rejoin (option Rejoin); " +
	"if the remaining member still rejects writes, start it again with --keep-data (option KeepData)"

// resolveManagedConflict tells the operator how to resolve a conflict between two clusters. This
// text is for setups in which members must be added explicitly, such as 'concord etcd'.
const resolveManagedConflict = "stop all members whose data is not needed, delete their data directories, and add them to the " +
	"remaining cluster; if its only voter still rejects writes, start that member once with --force-new-cluster (option KeepData)"

// resolveRecovery tells the operator what to do if the old cluster still runs after a disaster
// recovery. It names no step that discards data, because both clusters show it.
const resolveRecovery = "stop the members of one side, which loses no data, and follow 'Choose between two clusters' in guides/repair.md"

// rejoinIgnored tells the operator why --rejoin has not discarded the data of this member; see
// [Node.saveMismatch].
const rejoinIgnored = "this member keeps its data despite --rejoin, because that was set before the member found the conflict; "

// keepIgnored tells the operator why --keep-data was ignored. That flag chooses which cluster keeps
// its data after a disaster recovery has split a cluster in two.
const keepIgnored = "--keep-data has no effect, because it was set before this member last found the other side: " +
	"first restart it without --keep-data; then, "

func (n *Node) conflictAdvice() string {
	if n.cfg.OperatorManaged {
		return resolveManagedConflict
	}
	advice := resolveConflict
	h := n.histories.Conflict()
	if h != nil && !h.BothRecovered {
		advice = resolveRecovery
	}
	if h != nil && h.Reject && h.KeepIgnored {
		return keepIgnored + advice
	}
	if n.cfg.Rejoin {
		return rejoinIgnored + advice
	}
	return advice
}

// conflictSearch is how long Open searches for a conflicting cluster before a member that is the
// only voter accepts writes. Processes on a local network respond within milliseconds.
const conflictSearch = 300 * time.Millisecond

// conflictExpiry is how long a member still reports a conflicting cluster after that cluster has
// stopped responding. This limit does not apply to a member that rejects writes because of the
// conflict.
const conflictExpiry = 10 * time.Minute

// copyExpiry is how long this member keeps reporting a clone that no longer responds, in election
// timeouts. A clone is a process that runs on a copy of this member's data directory. A short time
// is enough, because the member polls clones regularly.
const copyExpiry = 8

// resolveCopy tells the operator what to do if a process runs on a copy of a member's data
// directory, but the cluster still works.
const resolveCopy = "stop the copy; to make its machine a new member, delete its data directory, and give it another name"

// maxConflicts is the maximum number of conflicting clusters that a member records.
const maxConflicts = 64

// conflicts contains the other clusters that have the same name and secret as this cluster. A
// discovery announcement can be outdated. Therefore a cluster is added only after one of its
// members has responded over an authenticated connection.
type conflicts struct {
	exist   atomic.Bool   // false if there is certainly no conflict
	changed chan struct{} // wakes watchConflicts
	saving  sync.Mutex    // keeps a call of saveMismatch from overwriting the result of a later call

	mu       sync.Mutex
	others   map[uint64]foreignCluster // by cluster ID
	recorded bool                      // a conflict was found before the last start
	// announced contains the addresses of the last other process that has announced this member's
	// ID. It is no conflict until it responds as a member.
	announced   []string
	announcedAt time.Time
	// cloneOnlyWarns is true if a clone must stop no writes; see [Node.expectListedClone].
	cloneOnlyWarns atomic.Bool
}

type foreignCluster struct {
	*bootstrap.DuplicateCluster
	seen time.Time
}

// change calls f while mu is held, and wakes watchConflicts.
func (c *conflicts) change(f func()) {
	c.mu.Lock()
	f()
	c.exist.Store(c.recorded || len(c.others) > 0)
	c.mu.Unlock()
	select {
	case c.changed <- struct{}{}:
	default:
	}
}

// forgetExpired forgets the conflicting clusters that were not seen recently. An outdated entry
// could needlessly block writes later. With onlyWarnings, it keeps those that can block writes. mu
// must be held.
func (c *conflicts) forgetExpired(electionTimeout time.Duration, onlyWarnings bool) {
	maps.DeleteFunc(c.others, func(id uint64, d foreignCluster) bool {
		if onlyWarnings && !d.WarnOnly {
			return false
		}
		if id == d.Cluster {
			return time.Since(d.seen) > copyExpiry*electionTimeout
		}
		return time.Since(d.seen) > conflictExpiry
	})
	c.exist.Store(c.recorded || len(c.others) > 0)
}

// copyAddrs returns the addresses of a process that runs on a copy of this member's data directory,
// if that process has responded within maxAge, or has been announced and may still be starting.
func (c *conflicts) copyAddrs(cluster uint64, maxAge time.Duration) []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if d, ok := c.others[cluster]; ok && time.Since(d.seen) <= maxAge {
		return d.OtherAddrs
	}
	if time.Since(c.announcedAt) <= conflictExpiry {
		return c.announced
	}
	return nil
}

// addConflict records a conflict with another cluster. The two clusters have the same ID if one
// runs on a copy of the other's data.
func (n *Node) addConflict(d *bootstrap.DuplicateCluster) {
	if d.OtherList && n.cfg.OperatorManaged {
		return // etcd's members have different lists, and its tools run several clusters side by side
	}
	n.conflicts.change(func() {
		others := n.conflicts.others
		isKnown := others[d.Other].DuplicateCluster != nil
		if isKnown && !others[d.Other].WarnOnly {
			d.WarnOnly = false // weaker evidence does not end a conflict
		}
		if isKnown || len(others) < maxConflicts {
			others[d.Other] = foreignCluster{DuplicateCluster: d, seen: time.Now()}
		}
	})
}

// endConflict forgets the conflicting cluster that was seen at the peer addresses of m. It is
// called when m has discarded that cluster's data to join this cluster.
func (n *Node) endConflict(m kv.Member) {
	n.histories.Rejoins(m.PeerAddrs)
	c := &n.conflicts
	if !c.exist.Load() {
		return
	}
	c.change(func() {
		maps.DeleteFunc(c.others, func(_ uint64, d foreignCluster) bool {
			return membership.SharesAddr(kv.Member{PeerAddrs: d.OtherAddrs}, m)
		})
		c.recorded = c.recorded && c.hasProof()
	})
}

// conflict describes the clusters that conflict with this one, or returns "". It also reports
// whether this member must reject writes.
func (n *Node) conflict() (reason string, reject bool) {
	// Check for a second cluster with the same name and secret.
	reason, reject, _ = n.duplicates()
	// Check whether a disaster recovery has split this cluster in two.
	switch h := n.histories.Conflict(); {
	case h == nil:
		return reason, reject
	case reason == "":
		return "found " + h.Found, h.Reject
	default:
		return reason + ", and " + h.Found, reject || h.Reject
	}
}

// duplicates looks for other known clusters with this cluster's name and secret, and for running
// copies of this member. It returns:
//   - a description of what it has found
//   - whether this member must reject writes
//   - whether it has found nothing but a copy of this member
func (n *Node) duplicates() (reason string, reject, onlyCopy bool) {
	c := &n.conflicts
	if !c.exist.Load() {
		return "", false, false
	}
	// If a duplicate of this cluster exists, only a single-voter cluster rejects writes. A larger
	// cluster just reports the duplicate.
	onlyVoter := n.isOnlyVoter()
	c.mu.Lock()
	defer c.mu.Unlock()
	// Forget the conflicting clusters that have stopped responding. If this member is the only
	// voter, wait until an operator sets KeepData, because those clusters may still hold different
	// data.
	c.forgetExpired(n.cfg.ElectionTimeout, onlyVoter && !n.cfg.KeepData)
	var others []string
	selected := n.cfg.KeepData // an operator has chosen this data, and that of no other cluster
	for _, id := range slices.Sorted(maps.Keys(c.others)) {
		d := c.others[id]
		isCopy := id == d.Cluster
		what := fmt.Sprintf("cluster %v", kv.ClusterID(id))
		if isCopy {
			what = "a copy of this data directory"
		}
		onlyCopy = isCopy && len(others) == 0
		others = append(others, fmt.Sprintf("%s (member %q at %s)", what, d.Name, strings.Join(d.OtherAddrs, ", ")))
		if d.OtherKeep && !d.WarnOnly {
			selected = false
		}
	}
	hasConflict := c.hasProof() || c.recorded
	reject = hasConflict && onlyVoter && !selected
	switch {
	case len(others) > 0:
		reason = "found " + strings.Join(others, " and ")
	case reject:
		reason = "found before the last start"
	}
	return reason, reject, onlyCopy
}

// hasProof reports whether a known conflict is more than a warning. mu must be held.
func (c *conflicts) hasProof() bool {
	for _, d := range c.others {
		if !d.WarnOnly {
			return true
		}
	}
	return false
}

// onlyWarns reports whether there are conflicts, and unrelated clusters could explain all of them.
func (c *conflicts) onlyWarns() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.others) > 0 && !c.hasProof()
}

func (n *Node) isOnlyVoter() bool {
	voters := slices.DeleteFunc(n.machine.Members(), func(m kv.Member) bool { return m.Learner })
	return len(voters) == 1 && voters[0].ID == n.id
}

// conflictError returns [ErrClusterConflict] if this member must reject writes because of a second
// cluster. That cluster either has the same name and secret, or was split from this one by a
// disaster recovery.
func (n *Node) conflictError() error {
	reason, reject := n.conflict()
	if !reject {
		return nil
	}
	rejected := kv.Errorf(kv.FailedPrecondition, "%w, so writes are rejected: %s; %s", ErrClusterConflict, reason, n.conflictAdvice())
	return kv.WithNextStep(rejected, n.conflictAdvice())
}

// conflictCondition returns the health condition "cluster_conflict".
func (n *Node) conflictCondition() kv.Condition {
	c := kv.Condition{Name: "cluster_conflict", Next: n.conflictAdvice()}
	reason, reject := n.conflict()
	c.Minor = !reject
	if reason != "" {
		c.Reason = ErrClusterConflict.Message + ": " + reason
	}
	if reject {
		c.Reason += "; writes are rejected"
		return c
	}
	if n.histories.Conflict() != nil && n.replica.Status().Leaderless {
		c.Minor = false // the other voters may never return
		return c
	}
	if _, _, onlyCopy := n.duplicates(); onlyCopy {
		c.Reason = "two processes have the ID of this member: " + reason
		c.Next = resolveCopy
	} else if n.conflicts.onlyWarns() {
		c.Next = "if the clusters are unrelated, correct --peers, or give them different secrets; otherwise " + c.Next
	}
	if clone := n.cloneOfPeer(); clone != "" && reason == "" {
		c.Reason = clone
		c.Next = resolveCopy
	}
	return c
}

// lastWrites helps the operator to choose between an old and a recovered cluster. It returns ""
// if there is no such conflict. The text is not part of the condition, whose changes are logged.
func (n *Node) lastWrites() string {
	if n.histories.Conflict() == nil {
		return ""
	}
	format := func(millis int64) string {
		if millis == 0 {
			return "unknown"
		}
		return time.UnixMilli(millis).UTC().Format(time.RFC3339)
	}
	return "; last write here: " + format(n.machine.LastWrite()) + ", there: " + format(n.histories.LastWriteOfOthers()) +
		" (without temporary and frequently written keys)"
}

// watchConflicts logs when a conflict with another cluster of the same name begins or ends. It also
// keeps the record of the conflict in member.json up to date.
func (n *Node) watchConflicts(ctx context.Context) error {
	logged := ""
	for {
		changed := n.machine.ConfigChanged() // the member may no longer be the only voter
		c := n.conflictCondition()
		switch {
		case c.Reason == logged:
		case c.Reason == "":
			n.log.Info("the conflict with another cluster of the same name has ended")
		default:
			n.log.Error(c.Reason, "next", c.Next)
		}
		logged = c.Reason
		if err := n.saveMismatch(); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-n.conflicts.changed:
		case <-n.conflicts.nextExpiryCheck():
			// An old conflict must not stop this member if it later becomes the only voter.
			if !n.path.IsReplaying() && !n.isOnlyVoter() {
				n.conflicts.change(func() { n.conflicts.recorded = false })
			}
		}
	}
}

// nextExpiryCheck returns a timer channel for the next check whether a conflict with another
// cluster has expired; see conflictExpiry. It returns nil if there is no conflict.
func (c *conflicts) nextExpiryCheck() <-chan time.Time {
	if !c.exist.Load() {
		return nil
	}
	return time.After(conflictExpiry / 10)
}

// saveMismatch records in member.json whether this member is quarantined or conflicts with another
// cluster. If it has recorded either, a restart with Config.Rejoin discards the member's data.
func (n *Node) saveMismatch() error {
	n.conflicts.saving.Lock()
	defer n.conflicts.saving.Unlock()
	saved := n.savedMemberFile()
	awaitsReplay := saved.MayHave(memberfile.Conflict) && n.path.IsReplaying()
	_, reject, _ := n.duplicates()
	n.conflicts.mu.Lock()
	found := n.conflicts.hasProof() || awaitsReplay // a mere warning lets Rejoin discard no data
	n.conflicts.mu.Unlock()
	undecided := found && !n.cfg.KeepData
	hasConflict := reject || undecided
	// Record the conflict only if Rejoin is not set yet. A member that starts with both Rejoin and
	// a recorded conflict discards its data, and an ordinary restart must not cause that.
	recordsConflict := hasConflict && !n.cfg.Rejoin
	lostIndex := n.replica.Status().LostIndex
	differs := n.path.Differs()
	sameReasons := saved.MayHave(memberfile.WrongData) == differs && saved.MayHave(memberfile.Conflict) == recordsConflict
	if sameReasons && saved.LostIndex == lostIndex {
		return nil
	}
	return n.updateMemberFile(func(f *memberfile.File) {
		f.SetMismatch(differs, recordsConflict)
		f.LostIndex = lostIndex
	})
}

// searchConflict returns an error if this member is the only voter and finds another cluster with
// the same name and secret.
func (n *Node) searchConflict(ctx context.Context) error {
	if !n.isOnlyVoter() || n.cfg.OperatorManaged || n.cfg.KeepData {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, conflictSearch)
	defer cancel()
	for {
		if err := n.conflictError(); err != nil {
			return errors.Join(err, n.saveMismatch())
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(conflictSearch / 30):
		}
	}
}

// loadConflicts restores two conditions that must survive a restart: a quarantine of this member,
// and a conflict with another cluster.
func (n *Node) loadConflicts(id memberfile.File) {
	n.path.LoadDifference(id)
	if id.MayHave(memberfile.Conflict) && n.transport != nil {
		n.conflicts.change(func() { n.conflicts.recorded = true })
	}
}
