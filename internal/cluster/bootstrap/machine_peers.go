package bootstrap

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
)

const maxPeers = 3 * MaxMembers

// key returns the key under which m.peers stores a peer. It is the peer's name if the member names
// are configured in advance, and otherwise the peer's ID.
func (m *Machine) key(id uint64, name string) string {
	if m.names != nil {
		return name
	}
	return strconv.FormatUint(id, 16)
}

// receive processes the status of another process.
func (m *Machine) receive(in Input, out *Output) {
	s := in.Received
	if m.rec.Phase == Formed {
		if m.isDuplicateCluster(s) {
			otherList := !slices.Equal(s.Names, m.names)
			restoredFromOther := m.settings.Origin != 0 && s.Continues(m.settings.Origin)
			out.Duplicate = &DuplicateCluster{
				Cluster: m.rec.Proposal.Cluster, Addrs: m.settings.ownAddrs(),
				Other: s.Record.Proposal.Cluster, Name: s.Name, OtherAddrs: s.PeerAddrs, OtherKeep: s.Keep,
				OtherList: otherList, WarnOnly: otherList && !restoredFromOther,
			}
		}
		if m.isClone(s) {
			out.Clone = s.PeerAddrs
		}
		return
	}
	sameIdentity := s.Record.ID == m.rec.ID && s.Name == m.settings.Name
	if m.names == nil && sameIdentity && slices.Equal(s.PeerAddrs, m.settings.Addrs) {
		return // this process, reached at one of its own addresses
	}
	name := cmp.Or(in.Target, s.Name)
	key := m.key(s.Record.ID, name)
	if m.names != nil && m.settings.Peers[key] == nil && key != m.settings.Name {
		return // not in the member list
	}
	o := m.peer(key, name)
	if o == nil {
		return
	}
	o.seenAt = m.now
	if p := m.rec.Proposal; p != nil && p.Proposer == s.Record.ID {
		m.proposerSeenAt = m.now
	}
	o.problem = m.checkPeer(s, in)
	if o.problem != nil {
		return
	}
	if o.status != nil {
		known := &o.status.Record
		switch {
		case known.ID != s.Record.ID: // a new process has replaced the known one
			o.responded = false
		case known.Phase == Formed: // such a record never changes
			return
		case s.Record.Seq != known.Seq && !s.Record.newerThan(known.Seq): // a delayed message
			return
		}
	}
	o.status = s
	o.name = s.Name
	if in.IsResponse {
		o.responded = true
		o.respondedAt = m.now
	}
	m.checkPeerConflicts(key, o)
}

// isDuplicateCluster reports whether the status s comes from a separate cluster with the same name;
// see [DuplicateCluster]. Call it only after this process has joined a cluster (phase Formed).
func (m *Machine) isDuplicateCluster(s *Status) bool {
	if s.Record.Phase != Formed || s.Leaderless {
		return false
	}
	// Member lists drift apart, because a join does not compare them.
	listed := slices.Contains(s.Names, m.settings.Name) || slices.Contains(m.names, s.Name)
	bothHaveLists := len(s.Names) > 0 && len(m.names) > 0
	listsOverlap := bothHaveLists && listed
	belongTogether := slices.Equal(s.Names, m.names) || listsOverlap
	sameSettings := s.ClusterName == m.settings.ClusterName && belongTogether
	otherCluster := s.Record.Proposal.Cluster != m.rec.Proposal.Cluster
	related := slices.ContainsFunc(s.Lineage, func(id uint64) bool { return slices.Contains(m.settings.Lineage, id) })
	return sameSettings && otherCluster && !related
}

// isClone reports whether s comes from another process with the ID of this member. Without a member
// list, discovery finds such a process. Call it only in the phase Formed.
func (m *Machine) isClone(s *Status) bool {
	sameID := s.Record.ID == m.rec.ID && s.Cluster() == m.rec.Proposal.Cluster
	isSelf := s.Name == m.settings.Name && slices.Equal(s.PeerAddrs, m.settings.ownAddrs())
	return m.names != nil && sameID && !isSelf
}

// peer returns the entry of a process in m.peers, and creates it if needed. If m.peers
// is full, it first removes the processes that were not seen recently. It returns nil
// if m.peers is still full.
func (m *Machine) peer(key, name string) *peer {
	o := m.peers[key]
	if o != nil {
		return o
	}
	if len(m.peers) >= maxPeers {
		maps.DeleteFunc(m.peers, func(_ string, o *peer) bool { return !m.seenRecently(o) })
	}
	if len(m.peers) >= maxPeers {
		return nil
	}
	o = &peer{name: name, seenAt: m.now}
	m.peers[key] = o
	return o
}

// checkPeer returns the reason why a process cannot take part in the bootstrap, or nil.
func (m *Machine) checkPeer(s *Status, in Input) error {
	switch {
	case s.ClusterName != m.settings.ClusterName:
		return fmt.Errorf("the other process belongs to cluster %q, but this member belongs to cluster %q; "+
			"set the same cluster name on all members", s.ClusterName, m.settings.ClusterName)
	case in.Target != "" && s.Name != in.Target:
		return fmt.Errorf("the process at this address has the name %q, but the member list specifies a different name for this address; "+
			"correct the member list", s.Name)
	case s.Record.ID == m.rec.ID:
		return fmt.Errorf("the process at this address has the same ID as this member: " +
			"the address belongs to this member itself, or one data directory is a copy of the other")
	case m.settings.WasMember && s.Record.Phase == Formed:
		return nil // the cluster itself decides whether it admits a second member with the same name
	case s.Name == m.settings.Name:
		if in.IsResponse || !overlap(s.PeerAddrs, m.settings.ownAddrs()) { // otherwise the query may be from before this restart
			m.conflictAt = m.now
			m.conflictSeen = true
		}
		return fmt.Errorf("another process has the same name as this member; the other process is at %q, this member is at %q; "+
			"set a unique name for each member", s.PeerAddrs, m.settings.ownAddrs())
	case s.Record.Phase == Formed:
		return nil // the settings no longer matter
	case s.Joins != 0:
		return nil // it never forms a cluster, and seesFormerMember needs its status whatever its settings are
	case m.names == nil && len(s.Names) > 0:
		return fmt.Errorf("the other process was started with the member list %q, "+
			"but this member was started without a list and with the cluster size %d; use the same settings on all members",
			s.Names, m.settings.Expect)
	case m.names != nil && s.Expect > 0:
		return fmt.Errorf("the other process was started without a member list and with the cluster size %d, "+
			"but this member was started with the list %q; use the same settings on all members", s.Expect, m.names)
	case m.names == nil && s.Expect != m.settings.Expect:
		return fmt.Errorf("the other process is configured for a cluster of %d members, but this member is configured for %d members; "+
			"use the same cluster size on all members", s.Expect, m.settings.Expect)
	case m.names != nil && !slices.Equal(s.Names, m.names):
		return fmt.Errorf("the other process has the member list %q, but this member has the list %q; use the same list on all members",
			s.Names, m.names)
	}
	return nil
}

// checkPeerConflicts sets o.problem if another reachable peer has the same ID or name.
func (m *Machine) checkPeerConflicts(key string, o *peer) {
	for _, k := range slices.Sorted(maps.Keys(m.peers)) {
		x := m.peers[k]
		if k == key || x.status == nil || !m.reachable(x) {
			continue
		}
		switch {
		case x.status.Record.ID == o.status.Record.ID:
			o.problem = fmt.Errorf("the process at this address has the same ID as member %q, because one data directory is a copy of the other; "+
				"use an empty directory for one of these two members", x.name)
		case x.name != o.name:
		case overlap(x.status.PeerAddrs, o.status.PeerAddrs):
			// The same name at the same address is no conflict: a new process has replaced the old
			// one.
			if o.responded {
				delete(m.peers, k)
			}
		default:
			o.problem = fmt.Errorf("two processes have the same name; they are at %q and %q; set a unique name for each member",
				o.status.PeerAddrs, x.status.PeerAddrs)
			x.problem = o.problem
		}
	}
}

func overlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(addr string) bool { return slices.Contains(b, addr) })
}

// reachable reports whether o has responded to a query recently, which proves that messages pass in
// both directions.
func (m *Machine) reachable(o *peer) bool {
	return o.responded && m.now-o.respondedAt <= m.settings.Lost
}

// seenRecently reports whether any message of o has arrived recently, either a query or a response.
func (m *Machine) seenRecently(o *peer) bool { return m.now-o.seenAt <= m.settings.Lost }

// inPhase reports whether the latest status of o has this phase.
func (o *peer) inPhase(phase Phase) bool { return o.status != nil && o.status.Record.Phase == phase }

// nameConflict reports whether another process has recently used the name of this process.
func (m *Machine) nameConflict() bool { return m.conflictSeen && m.now-m.conflictAt <= m.settings.Lost }

// candidates returns the status of each peer that is available to form a new cluster, ordered by
// ID.
func (m *Machine) candidates() []*Status {
	var list []*Status
	for _, o := range m.peers { // any order: sorted below
		usable := m.reachable(o) && o.problem == nil
		if usable && o.inPhase(Free) && o.status.Joins == 0 {
			list = append(list, o.status)
		}
	}
	slices.SortFunc(list, func(a, b *Status) int { return cmp.Compare(a.Record.ID, b.Record.ID) })
	return list
}

// required returns the minimum number of processes, including this one, that can form a
// cluster.
func (m *Machine) required() int {
	if m.names != nil {
		return len(m.names)/2 + 1
	}
	return m.settings.Expect
}

func (m *Machine) updateEnough() {
	enough := m.rec.Phase == Free && len(m.candidates())+1 >= m.required()
	if enough && !m.enough {
		m.enoughSince = m.now
	}
	m.enough = enough
}

// findMember returns the peer that has the ID of the member x. If a new process has replaced x,
// findMember returns the new process. It returns nil if it knows neither process.
func (m *Machine) findMember(x *Member) *peer {
	known := m.peers[m.key(x.ID, x.Name)]
	if m.names != nil { // peers are stored by name, so this also finds a replacement of x
		return known
	}
	if known != nil && known.status != nil {
		return known
	}
	for _, k := range slices.Sorted(maps.Keys(m.peers)) {
		if o := m.peers[k]; o.status != nil && o.name == x.Name && overlap(o.status.PeerAddrs, x.PeerAddrs) {
			return o
		}
	}
	return nil
}
