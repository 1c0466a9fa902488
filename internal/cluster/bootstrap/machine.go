package bootstrap

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
)

// Settings are the bootstrap settings of a process: a member list, or the expected number
// of members.
type Settings struct {
	// ClusterName is the cluster name; it may be empty. Processes with another cluster name are
	// ignored.
	ClusterName string
	// Name is the name of this process. If there is a member list, it must contain the name.
	Name string
	// Peers is the member list: the addresses of every member by name, including this process. All
	// members must use the same names. Nil means that there is no list.
	Peers map[string][]string
	// Expect is the number of processes that form a new cluster if there is no member list. All
	// processes must use the same value. If twice as many processes start with empty data
	// directories, they can split into two groups that each form a cluster.
	Expect int
	// Addrs are the peer addresses of this process. They are ignored if there is a member list.
	Addrs []string
	// ClientAddrs are the client addresses of this process.
	ClientAddrs []string
	// Keep is true if an operator has decided that this process keeps its data if a second cluster
	// with the same name is found.
	Keep bool
	// Lineage contains the current ID and all previous IDs of the cluster. A cluster that shares
	// one of these IDs is not reported as a [DuplicateCluster], because other code detects clusters
	// that have split.
	Lineage []uint64
	// Origin is the ID of the cluster from which the cluster of this process was restored, or 0.
	Origin uint64
	// History is true if this process wants a new cluster to record the history of its key changes;
	// see [Proposal.History].
	History bool
	// Level is the highest feature level that this process accepts for a new cluster; see
	// [Proposal.Level].
	Level uint32
	// JoinOnly is true if this process must not help to form a new cluster: it neither makes nor
	// accepts proposals for one. It only waits until it finds an existing cluster.
	JoinOnly bool
	// WasMember is true if this process has been a member, and has discarded its data to join
	// again; see [Status.WasMember].
	WasMember bool
	// Listen is how long a process waits after its start before it makes or accepts a proposal, so
	// that the members of an existing cluster can connect to it; see [Input.MayExist].
	Listen time.Duration
	Timeouts
}

// Timeouts limit how long a process waits for other processes. Zero means the default, a
// negative value means no wait.
type Timeouts struct {
	// Search is how long a process looks for an existing cluster before it proposes to form a new
	// one. It applies only if no member list is configured. Default: 3 s if [Settings].Expect is 1,
	// otherwise 500 ms.
	Search time.Duration
	// Stragglers is how long a process waits for the remaining members in [Settings].Peers after a
	// majority of these members has responded; default 2 s.
	Stragglers time.Duration
	// Lost is the time without a response after which another process counts as unreachable;
	// default 5 s.
	Lost time.Duration
}

func (p Timeouts) withDefaults(expect int) Timeouts {
	fill := func(d *time.Duration, def time.Duration) {
		if *d == 0 {
			*d = def
		}
		*d = max(*d, 0)
	}
	search := 500 * time.Millisecond
	if expect == 1 {
		search = 3 * time.Second
	}
	fill(&p.Search, search)
	fill(&p.Stragglers, 2*time.Second)
	fill(&p.Lost, 5*time.Second)
	return p
}

func (s *Settings) ownAddrs() []string {
	if s.Peers != nil {
		return s.Peers[s.Name]
	}
	return s.Addrs
}

// check validates the settings.
func (s *Settings) check() error {
	status := Status{Version: version, ClusterName: s.ClusterName, Name: s.Name, Names: slices.Sorted(maps.Keys(s.Peers)), Expect: s.Expect,
		PeerAddrs: s.ownAddrs(), ClientAddrs: s.ClientAddrs, Record: Record{ID: 1}}
	err := status.check()
	validWithoutList := err == nil && len(s.Addrs) > 0
	if s.Peers == nil && !validWithoutList {
		return fmt.Errorf("bootstrap: invalid settings: the cluster size must be 1 to %d, not %d; a process needs a name and 1 to %d addresses",
			MaxMembers, s.Expect, maxAddrs)
	}
	if err != nil {
		return fmt.Errorf("bootstrap: invalid member list: "+
			"it can have at most %d members, it must contain %q, and the cluster size must not be set as well", MaxMembers, s.Name)
	}
	for name, addrs := range s.Peers { // the order does not matter: any error will do
		unreachable := len(addrs) == 0 && name != s.Name
		if !validStrings(addrs, maxAddrs) || unreachable {
			return fmt.Errorf("bootstrap: invalid member list: member %q needs 1 to %d addresses", name, maxAddrs)
		}
	}
	return nil
}

// ClusterExistsError reports that the cluster was already formed without this process. The process
// can still join it, either as the existing member with its name or as a new member.
type ClusterExistsError struct {
	// Name is the name of one process in the cluster that was already formed. Cluster is the ID of
	// that cluster.
	Name    string
	Cluster uint64
	// Addrs contains the peer addresses of the existing cluster. The addresses of the process named
	// in this error come first.
	Addrs []string
}

// Error names the cluster and the next step.
func (e *ClusterExistsError) Error() string {
	return fmt.Sprintf("cluster already exists: member %q belongs to cluster %x, which does not include this data directory; "+
		"add this member to that cluster instead of bootstrapping a new one", e.Name, e.Cluster)
}

// DuplicateCluster describes a second cluster that has the same name as this one. It can result
// from restoring a backup on several machines. It can also result from starting too many processes:
// with [Settings].Expect 3, six processes can form two clusters.
type DuplicateCluster struct {
	// Cluster is the ID of our cluster, and Other is the ID of the second cluster.
	Cluster, Other uint64
	// Name is the name of a process in the second cluster.
	Name string
	// Addrs are our own peer addresses.
	Addrs []string
	// OtherAddrs are the peer addresses of the process in the second cluster.
	OtherAddrs []string
	// OtherKeep is true if an operator has decided that the other cluster with the same name keeps
	// its data.
	OtherKeep bool
	// OtherList is true if the two processes have different member lists.
	OtherList bool
	// WarnOnly is true if the evidence must stop no writes, because an unrelated cluster with a
	// reused address gives the same evidence.
	WarnOnly bool
}

// Input is an event for the state machine [Machine]. An input with only Now reports that
// time has passed.
type Input struct {
	// Now is the time since an arbitrary start. It never decreases.
	Now time.Duration
	// Received is the status of another process, from a query or a response.
	Received *Status
	// IsResponse is true if Received is the response to a query of this process. This proves that
	// messages pass in both directions.
	IsResponse bool
	// Target is the name under which [Settings].Peers lists the process that has responded. It is
	// empty if Peers is not configured.
	Target string
	// MayExist is true while the caller cannot rule out that a cluster exists, for example because
	// another process is still starting. The process then takes no step towards a new cluster.
	MayExist bool
}

// Output lists the actions that the caller of [Machine.Step] must execute, in the order
// of the fields.
type Output struct {
	// Save is this process's new bootstrap state, or nil if the state is unchanged. The caller must
	// make it durable before sending any message, including the response to a received query.
	Save *Record
	// QueryAll means that the caller must query all other processes immediately.
	QueryAll bool
	// Duplicate is set when another cluster with the same name was found.
	Duplicate *DuplicateCluster
	// Clone contains the peer addresses of another process that has the ID of this member.
	Clone []string
	// Formed is the new cluster; nil until the cluster is formed.
	Formed *Proposal
	// Err is the reason why this process cannot form a cluster. The bootstrap ends with this error.
	Err error
}

// Machine is the state machine of the bootstrap protocol for one process. It performs no
// I/O: Step receives events and returns actions. It is not safe for concurrent use.
type Machine struct {
	// Set by NewMachine, then read only.
	settings Settings
	names    []string      // names in the member list, sorted; nil without a list
	random   func() uint64 // generates IDs

	rec   Record
	peers map[string]*peer
	now   time.Duration
	// startedAt is when this process started. proposedAt is when it proposed a cluster. enoughSince
	// is when it had found enough other processes to propose a cluster.
	startedAt, proposedAt, enoughSince time.Duration
	// proposerSeenAt is when this process last had a sign of life from the proposer, that is, the
	// peer whose proposal for a new cluster it has accepted.
	proposerSeenAt time.Duration
	// The flag "started" is set by the first call of Step. The flag "enough" is true while this
	// process could propose a cluster with the peers that it has found.
	started, enough bool
	// mayExist is true if the last Step could not rule out that a cluster exists. mayExistAt is the
	// time of the last such Step, from which [Timeouts.Search] counts.
	mayExist   bool
	mayExistAt time.Duration
	// conflictAt is when this process last observed another process with the same name.
	conflictAt   time.Duration
	conflictSeen bool
	lastErr      error // error of the last Step
}

// peer is the state of another process. Peers are identified by name if there is a member
// list, otherwise by ID.
type peer struct {
	name   string
	status *Status // latest status; nil if there is none
	seenAt time.Duration
	// responded is true if the process has responded to a query, most recently at respondedAt.
	responded   bool
	respondedAt time.Duration
	// problem is the reason why this peer cannot take part in the bootstrap, or nil.
	problem error
}

// NewMachine returns a Machine that continues from the saved state rec. For a new process, rec
// contains only a new random ID. The function random generates IDs.
func NewMachine(set Settings, rec Record, random func() uint64) (*Machine, error) {
	if err := set.check(); err != nil {
		return nil, err
	}
	if err := rec.Check(); err != nil {
		return nil, fmt.Errorf("bootstrap record: %w", err)
	}
	set.Timeouts = set.withDefaults(set.Expect)
	return &Machine{settings: set, names: slices.Sorted(maps.Keys(set.Peers)), random: random, rec: rec, peers: map[string]*peer{}}, nil
}

// anyCluster is the value of [Status].Joins while a process with [Settings].JoinOnly is still
// looking for a cluster to join.
const anyCluster = 1<<64 - 1

// Status returns this process's state in the bootstrap protocol. The process sends it to its peers,
// both in queries and in responses.
func (m *Machine) Status() *Status {
	s := &Status{
		Version: version, ClusterName: m.settings.ClusterName, Name: m.settings.Name, Names: m.names, Expect: m.settings.Expect,
		PeerAddrs: m.settings.ownAddrs(), ClientAddrs: m.settings.ClientAddrs, Record: m.rec, Keep: m.settings.Keep,
		History: m.settings.History, Level: m.settings.Level, Lineage: m.settings.Lineage, WasMember: m.settings.WasMember,
		Origin: m.settings.Origin,
	}
	var exists *ClusterExistsError
	switch {
	case errors.As(m.lastErr, &exists):
		s.Joins = exists.Cluster
	case m.rec.Phase == Free && m.settings.JoinOnly:
		s.Joins = anyCluster
	case m.rec.Phase == Free && !m.nameConflict():
		s.Available = 1 + len(m.candidates())
	}
	return s
}

// Problems returns why other processes cannot take part in the bootstrap. The keys are
// process names.
func (m *Machine) Problems() map[string]error {
	problems := map[string]error{}
	for _, o := range m.peers { // the order does not matter: if two processes have the same name, either problem will do
		if o.problem != nil {
			problems[o.name] = o.problem
		}
	}
	return problems
}

// Step processes one event and returns the actions to execute.
func (m *Machine) Step(in Input) (out Output) {
	m.now = max(m.now, in.Now)
	if !m.started {
		m.startedAt = m.now
		m.proposedAt = m.now
		m.proposerSeenAt = m.now
		m.started = true
	}
	if in.Received != nil {
		m.receive(in, &out)
	}
	m.mayExist = in.MayExist || m.seesFormerMember()
	if m.mayExist {
		m.mayExistAt = m.now
	}
	m.updateEnough()
	seq := m.rec.Seq
	for m.advance(&out) {
		m.rec.Seq++
	}
	if m.rec.Seq != seq {
		out.QueryAll = true
		rec := m.rec
		out.Save = &rec
	}
	if m.rec.Phase == Formed {
		out.Formed = m.rec.Proposal
		out.Err = nil
	}
	m.lastErr = out.Err
	return out
}

// advance makes at most one change to the persistent bootstrap state m.rec, and reports whether it
// has made one. After a change, the caller increments the sequence number m.rec.Seq.
func (m *Machine) advance(out *Output) bool {
	if m.rec.Phase != Formed && m.checkExistingCluster(out) {
		return false
	}
	if m.rec.Phase != Formed && m.abandon() {
		return true
	}
	switch m.rec.Phase {
	case Free:
		listens := m.now-m.startedAt < m.settings.Listen
		if m.settings.JoinOnly || m.mayExist || listens {
			return false
		}
		if m.promise() {
			return true
		}
		return m.propose()
	case Promised:
		return m.resolvePromise()
	case Proposed:
		return m.resolveProposal(out)
	}
	return false
}
