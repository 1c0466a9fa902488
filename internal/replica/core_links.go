package replica

import "slices"

// This file evaluates the links between the members. A group is a set of voters in which each has a link to each other.

// isOlderProgram reports whether a member sends messages, but no notices. Its links are assumed to work.
func (c *Core) isOlderProgram(id uint64) bool {
	p := c.peer(id)
	return id != c.id && c.responds(id) &&
		c.contacts.last[id].runTime-max(p.noticeAt, p.report.at) >= workLimit*int64(c.options.ElectionTimeout)
}

// reportOf returns the current report of a member, or nil.
func (c *Core) reportOf(id uint64) *report {
	if id == c.id {
		return &c.health.own
	}
	if r := &c.peer(id).report; c.within(workLimit, r.at) {
		return r
	}
	return nil
}

// linked reports whether large messages pass between two members in both directions.
func (c *Core) linked(a, b uint64) bool {
	hears := func(receiver, sender uint64) bool {
		r := c.reportOf(receiver)
		return r != nil && slices.Contains(r.hears, sender)
	}
	return a == b || hears(a, b) && hears(b, a) || c.isOlderProgram(a) || c.isOlderProgram(b)
}

func filter(ids []uint64, keep func(uint64) bool) []uint64 {
	return slices.DeleteFunc(slices.Clone(ids), func(id uint64) bool { return !keep(id) })
}

func (c *Core) linkedTo(id uint64, among []uint64) []uint64 {
	return filter(among, func(other uint64) bool { return c.linked(id, other) })
}

func (c *Core) reachesMajority() bool {
	voters := c.conf.state.GetVoters()
	return len(c.linkedTo(c.id, voters)) > len(voters)/2
}

// exactGroups is the number of voters up to which largestGroup is exact. Above it, the result can be too low.
const exactGroups = 9

// largestGroup returns the size of the largest group among ids.
func largestGroup(ids []uint64, linked func(a, b uint64) bool) int {
	worst, neighbors := uint64(0), ids
	for _, id := range ids {
		if n := filter(ids, func(other uint64) bool { return linked(id, other) }); len(n) < len(neighbors) {
			worst, neighbors = id, n
		}
	}
	if len(neighbors) == len(ids) {
		return len(ids)
	}
	size := largestGroup(filter(ids, func(id uint64) bool { return id != worst }), linked)
	if len(neighbors) > size && len(ids) <= exactGroups {
		size = max(size, largestGroup(neighbors, linked))
	}
	return size
}

// dependable reports whether a member works and has not announced its stop.
func (c *Core) dependable(id uint64) bool {
	return c.faultOf(id) == NoFault && c.departureOf(id) != Stopping
}

// margin returns by how many voters the largest group of working voters exceeds a majority.
func (c *Core) margin(voters []uint64) int {
	return largestGroup(filter(voters, c.dependable), c.linked) - len(voters)/2 - 1
}

// tolerance returns [Peers.Tolerance].
func (c *Core) tolerance() int {
	tolerance := len(c.conf.members)
	stores := func(id uint64) bool { return c.stores(id) && c.faultOf(id) != FaultNoDirectory }
	for _, voters := range [...][]uint64{c.conf.state.GetVoters(), c.conf.state.GetVotersOutgoing()} {
		switch {
		case len(voters) == 0:
		case c.state.Stuck || len(filter(voters, stores)) <= len(voters)/2:
			return -1
		default:
			tolerance = min(tolerance, max(0, c.margin(voters)))
		}
	}
	return tolerance
}

// The grades of a voter as the leader. Among up to seven voters, a member of a majority group always has a link to one
// with the grade reachesAll. The leadership therefore arrives there in at most two steps.
const (
	unfit           = iota
	commits         // it has links to a majority
	inMajorityGroup // it belongs to a group that is a majority
	reachesAll      // it has links to the members of all such groups, so that clients can write through them
)

func (c *Core) grade(id uint64) int64 {
	if r := c.reportOf(id); c.faultOf(id) != NoFault || r != nil && !r.fit {
		return unfit
	}
	voters := c.conf.state.GetVoters()
	healthy := filter(voters, func(v uint64) bool {
		r := c.reportOf(v)
		return r != nil && r.fault == NoFault || c.isOlderProgram(v)
	})
	inGroup := func(v uint64) bool { return largestGroup(c.linkedTo(v, healthy), c.linked) > len(voters)/2 }
	switch {
	case !slices.ContainsFunc(healthy, func(v uint64) bool { return !c.linked(id, v) && inGroup(v) }):
		return reachesAll
	case inGroup(id):
		return inMajorityGroup
	}
	return commits
}

// mayFollowAsLeader reports whether a voter would not pass the leadership back.
func (c *Core) mayFollowAsLeader(id uint64) bool {
	return c.conf.isVoter(id) && c.departureOf(id) == Staying && c.grade(id) >= max(commits, c.grade(c.id))
}
