package discovery

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// Limits of the registry.
const (
	// maxProcesses is the maximum number of processes in the registry. If it is full, a new process
	// replaces the one with the oldest LastSeen.
	maxProcesses = 256
	// maxForeign limits how many processes of other clusters are remembered and logged. Further
	// ones are ignored.
	maxForeign = 64
	// expireAfter is how long the registry remembers a process after discovery has last seen it.
	expireAfter = 10 * time.Minute
)

// registry stores what is known about this process, and about the other processes found by
// multicast, by gossip or at seed addresses. It queues changes in registry.pending, until
// registry.dispatch passes them to the [Handler].
type registry struct {
	// Set by newRegistry, then read only.
	cluster  string
	readSelf func() Announcement
	handler  Handler
	changed  chan struct{} // wakes dispatch
	// reportInvalid is called after each change of this process's announcement. Its argument is an
	// error if the announcement is invalid, and nil if it is valid.
	reportInvalid func(error)
	// The onSelfChange callbacks run when the announcement of this process may have changed. The
	// onNewer callbacks run when another process has a new announcement. All callbacks are set
	// before Run, run without a lock, and must not block.
	onSelfChange []func()
	onNewer      []func(Announcement, time.Duration)

	// selfMu serializes calls of readSelf. It is locked before mu.
	selfMu sync.Mutex

	mu             sync.Mutex
	self           Announcement // latest announcement of this process
	selfGossipAddr string
	processes      map[uint64]Process
	foreign        map[foreignKey]ForeignProcess
	conflicts      map[conflictKey]Conflict
	pending        pendingEvents
}

// A conflictKey identifies a conflict. A foreignKey identifies a process of another cluster. The
// registry uses these map keys to report each conflict and each process only once.
type (
	foreignKey struct {
		cluster, host string
		reason        ForeignReason
	}
	conflictKey struct {
		kind ConflictKind
		a, b uint64
	}
)

// pendingEvents contains the discovered processes and conflicts that registry.dispatch has yet to
// report to the [Handler].
type pendingEvents struct {
	processes map[uint64]bool
	foreign   map[foreignKey]bool
	conflicts map[conflictKey]bool
}

func newPendingEvents() pendingEvents {
	return pendingEvents{processes: map[uint64]bool{}, foreign: map[foreignKey]bool{}, conflicts: map[conflictKey]bool{}}
}

func newRegistry(cfg Config, reportInvalid func(error)) *registry {
	return &registry{
		reportInvalid: reportInvalid,
		cluster:       cfg.Cluster, readSelf: cfg.Self, handler: cfg.Handler, changed: make(chan struct{}, 1),
		processes: map[uint64]Process{}, foreign: map[foreignKey]ForeignProcess{}, conflicts: map[conflictKey]Conflict{},
		pending: newPendingEvents(),
	}
}

// current returns the announcement of this process. If its content has changed, current increments
// its version number, Stamp. ok is false during a [Scan], which announces nothing.
func (r *registry) current() (a Announcement, ok bool) {
	if r.readSelf == nil {
		return a, false
	}
	r.selfMu.Lock()
	defer r.selfMu.Unlock()
	a = r.readSelf()
	changed := false
	defer func() {
		if changed {
			r.reportInvalid(a.validate())
		}
	}()
	r.mu.Lock()
	defer r.mu.Unlock()
	a.Cluster = r.cluster
	a.GossipAddr = r.selfGossipAddr
	a.PeerAddrs = slices.Clone(a.PeerAddrs)
	a.ClientAddrs = slices.Clone(a.ClientAddrs)
	a = a.truncate()
	a.Stamp = r.self.Stamp
	if !a.SameContent(r.self) {
		changed = true
		a.Stamp++
		r.self = a
		for _, other := range r.processes { // the order does not matter: all conflicts are recorded
			r.detectConflicts(a, other.Announcement)
		}
	}
	return a, true
}

// waitsForCluster reports whether this process is not yet part of a cluster.
func (r *registry) waitsForCluster() bool {
	a, ok := r.current()
	// A process that only scans the network has no announcement of its own, and belongs to no
	// cluster.
	return !ok || a.ClusterID == 0
}

func (r *registry) announce() {
	for _, wake := range r.onSelfChange {
		wake()
	}
}

func (r *registry) setGossipAddr(addr string) {
	r.mu.Lock()
	changed := r.selfGossipAddr != addr
	r.selfGossipAddr = addr
	r.mu.Unlock()
	if changed {
		r.announce()
	}
}

func (r *registry) gossipAddr() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.selfGossipAddr
}

// observe stores the announcement of another process, and reports whether it is new.
//
// The argument "from" is the address of that process, or empty if a third process has relayed the
// announcement. The argument "age" is the time since anyone last heard from the process directly.
func (r *registry) observe(a Announcement, source, from string, age time.Duration) bool {
	validAge := age >= 0 && age < expireAfter
	if a.Cluster != r.cluster || a.ID == 0 || !validAge {
		return false
	}
	self, announces := r.current()
	now := time.Now()
	s := Process{Announcement: a, Source: source, From: from, LastSeen: now.Add(-age)}
	r.mu.Lock()
	if announces && a.ID == self.ID {
		// An announcement with our own ID is normally an echo of one that we sent. It contradicts
		// our current announcement if its content differs although it is not older.
		contradicts := !self.newer(a) && !a.SameContent(self)
		if a.newer(self) || contradicts {
			// The announcement has our ID, but we never sent it. So a second process is using our
			// data directory, or a copy of it.
			r.addConflict(Conflict{Kind: DuplicateID, A: self, B: a})
		}
		r.mu.Unlock()
		return false
	}
	old, known := r.processes[a.ID]
	isNew := !known || a.newer(old.Announcement)
	switch {
	case isNew:
		r.add(s)
		r.detectConflicts(self, a)
	case old.Announcement.newer(a): // delayed or repeated packet
		r.mu.Unlock()
		return false
	default: // known announcement, received again
		if old.LastSeen.Before(s.LastSeen) {
			old.LastSeen = s.LastSeen
		}
		if from != "" && old.From == "" {
			old.Source = source
			old.From = from
		}
		r.processes[a.ID] = old
	}
	r.mu.Unlock()
	if isNew {
		r.wakeDispatch()
		for _, relay := range r.onNewer {
			relay(a, age)
		}
	}
	return isNew
}

// add stores a process. If the registry is full, add first removes the process that was
// not observed for the longest time. mu must be held.
func (r *registry) add(s Process) {
	if _, known := r.processes[s.ID]; !known && len(r.processes) >= maxProcesses {
		r.removeExpired(time.Now())
		if len(r.processes) >= maxProcesses {
			oldest := slices.MinFunc(slices.Collect(maps.Values(r.processes)), func(a, r Process) int { return a.LastSeen.Compare(r.LastSeen) })
			r.remove(oldest.ID)
		}
	}
	r.processes[s.ID] = s
	r.pending.processes[s.ID] = true
}

// remove forgets a discovered process, and all [TwoClusters] conflicts that involve it. The caller
// holds r.mu.
func (r *registry) remove(id uint64) {
	delete(r.processes, id)
	delete(r.pending.processes, id)
	maps.DeleteFunc(r.conflicts, func(c conflictKey, _ Conflict) bool {
		involved := c.a == id || c.b == id
		return c.kind == TwoClusters && involved
	})
}

// removeExpired removes all processes that were not observed for longer than
// expireAfter. mu must be held.
func (r *registry) removeExpired(now time.Time) {
	for id, s := range r.processes {
		if now.Sub(s.LastSeen) >= expireAfter {
			r.remove(id)
		}
	}
	maps.DeleteFunc(r.foreign, func(_ foreignKey, s ForeignProcess) bool { return now.Sub(s.LastSeen) >= expireAfter })
}

// detectConflicts compares the cluster ID in a received announcement with those of this process and
// all known processes. It records a conflict if two non-zero IDs differ. mu must be held.
func (r *registry) detectConflicts(self, a Announcement) {
	excludes := func(x Announcement) bool {
		return x.ClusterID != 0 && a.ClusterID != 0 && x.ClusterID != a.ClusterID
	}
	if excludes(self) {
		r.addConflict(Conflict{Kind: TwoClusters, A: self, B: a})
		return
	}
	for _, id := range slices.Sorted(maps.Keys(r.processes)) {
		if other := r.processes[id].Announcement; excludes(other) {
			r.addConflict(Conflict{Kind: TwoClusters, A: other, B: a})
			return // one conflict is enough
		}
	}
}

// addConflict records that two processes cannot be members of the same cluster, unless this is
// already known. mu must be held.
func (r *registry) addConflict(c Conflict) {
	key := conflictKey{kind: c.Kind, a: min(c.A.ID, c.B.ID), b: max(c.A.ID, c.B.ID)}
	if c.Kind == DuplicateID {
		key.a = c.B.Incarnation // report a duplicate again after each of its restarts
	}
	if _, known := r.conflicts[key]; !known && len(r.conflicts) < maxProcesses {
		r.conflicts[key] = c
		r.pending.conflicts[key] = true
		r.wakeDispatch()
	}
}

func (r *registry) addForeign(s ForeignProcess, host string) {
	s.LastSeen = time.Now()
	key := foreignKey{cluster: s.Cluster, host: host, reason: s.Reason}
	r.mu.Lock()
	_, known := r.foreign[key]
	if !known && len(r.foreign) >= maxForeign {
		r.removeExpired(s.LastSeen)
	}
	if !known && len(r.foreign) < maxForeign {
		r.pending.foreign[key] = true
	}
	if known || len(r.foreign) < maxForeign {
		r.foreign[key] = s
	}
	r.mu.Unlock()
	r.wakeDispatch()
}

// gossipTargets returns the gossip addresses of the known processes whose IDs are not in
// "connected". As a side effect, it sets LastSeen of each connected process to the current time.
func (r *registry) gossipTargets(connected map[uint64]bool) (addrs []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	for id, s := range r.processes {
		switch {
		case connected[id]:
			s.LastSeen = now
			r.processes[id] = s
		case s.GossipAddr != "" && now.Sub(s.LastSeen) < expireAfter:
			addrs = append(addrs, gossipAddrs(&s)...)
		}
	}
	return addrs
}

// gossipAddrs returns the addresses to try for gossip with the given process.
func gossipAddrs(p *Process) []string {
	announced, _ := netip.ParseAddrPort(p.GossipAddr) // the announcement is valid
	from, err := netip.ParseAddrPort(p.From)
	queriedAsSeed := err == nil && p.Source == SourceSeeds && slices.Contains(p.PeerAddrs, p.From)
	if !queriedAsSeed || from.Addr() == announced.Addr() {
		return []string{p.GossipAddr}
	}
	// The announced address may be unreachable from here. Also try the IP address at which the
	// process has answered a query.
	return []string{p.GossipAddr, netip.AddrPortFrom(from.Addr(), announced.Port()).String()}
}

func (r *registry) listProcesses() []Process {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.removeExpired(time.Now())
	return slices.SortedFunc(maps.Values(r.processes), func(x, y Process) int { return cmp.Compare(x.ID, y.ID) })
}

func (r *registry) listForeign() []ForeignProcess {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.removeExpired(time.Now())
	return slices.SortedFunc(maps.Values(r.foreign), func(x, y ForeignProcess) int {
		return cmp.Or(cmp.Compare(x.Cluster, y.Cluster), cmp.Compare(x.Addr, y.Addr), cmp.Compare(x.Reason, y.Reason))
	})
}

func (r *registry) wakeDispatch() {
	select {
	case r.changed <- struct{}{}:
	default: // dispatch is already scheduled
	}
}

func (r *registry) dispatch(ctx context.Context) {
	if r.handler == nil {
		return
	}
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.changed:
		}
		found, conflicts, foreign := r.takePending()
		for _, s := range found {
			r.handler.ProcessFound(s)
		}
		for _, c := range conflicts {
			r.handler.ConflictFound(c)
		}
		for _, s := range foreign {
			r.handler.ForeignFound(s)
		}
	}
}

func (r *registry) takePending() (found []Process, conflicts []Conflict, foreign []ForeignProcess) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(r.pending.processes)) {
		if s, ok := r.processes[id]; ok {
			found = append(found, s)
		}
	}
	for key := range r.pending.conflicts {
		if c, ok := r.conflicts[key]; ok {
			conflicts = append(conflicts, c)
		}
	}
	for key := range r.pending.foreign {
		if s, ok := r.foreign[key]; ok {
			foreign = append(foreign, s)
		}
	}
	r.pending = newPendingEvents()
	return found, conflicts, foreign
}

// listConflicts returns the known pairs of processes that cannot be members of the same cluster.
// They are sorted by the kind of conflict, then by process IDs.
func (r *registry) listConflicts() []Conflict {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.SortedFunc(maps.Values(r.conflicts), func(x, y Conflict) int {
		return cmp.Or(cmp.Compare(x.Kind, y.Kind), cmp.Compare(x.A.ID, y.A.ID), cmp.Compare(x.B.ID, y.B.ID))
	})
}
