package member

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

func (n *Node) Status() kv.Status {
	s := n.machine.Status()
	r := n.replica.Status()
	s.Member = n.id
	s.Leader = kv.MemberID(r.Leader)
	s.Term = kv.Term(r.Term)
	s.Committed = max(kv.Index(r.Commit), s.Applied)
	s.Logged = max(kv.Index(r.LastIndex), s.Applied)
	s.Role = events.RoleOf(r.Role)
	if slices.Contains(r.Learners, uint64(n.id)) {
		s.Role = kv.LearnerRole
	} else if !n.cfg.OperatorManaged && len(r.Voters) == 0 { // the member has joined, and waits for its data
		s.Role = kv.LearnerRole
	}
	s.Version, s.Blocked = Version, r.DiskStalled && r.Role != replica.Leader
	return s
}

// Name returns the member's name.
func (n *Node) Name() string { return n.cfg.Name }

// Identity returns the cluster ID, the member ID and the term for the header of responses.
func (n *Node) Identity() (kv.ClusterID, kv.MemberID, kv.Term) {
	return n.machine.Cluster(), n.id, kv.Term(n.replica.Term())
}

func (n *Node) Members(ctx context.Context) ([]kv.Member, error) {
	// Apply all committed entries before the permission check, because one of them may enable
	// authentication.
	if err := n.barrier(ctx, kv.Strong); err != nil {
		return nil, err
	}
	if err := n.Authorize(ctx, kv.AnyUser); err != nil {
		return nil, err
	}
	return n.machine.Members(), nil
}

func (n *Node) AddMember(ctx context.Context, m kv.Member) (kv.Member, error) {
	if err := kv.CheckZone(m.Zone); err != nil {
		return m, err
	}
	m.Learner = m.Learner || m.NeverVote || m.Demoted
	if m.ID == 0 {
		m.ID = kv.MemberID(randomID())
	}
	return m, n.changeMembers(ctx, machine.MemberChange{Op: machine.AddMember, Member: m})
}

// PromoteMember implements [kv.Cluster]. If the member replaces a voter with the same name that has lost its
// data, PromoteMember also removes that voter.
func (n *Node) PromoteMember(ctx context.Context, id kv.MemberID) error {
	var changes []machine.MemberChange
	members := n.machine.Members()
	i := slices.IndexFunc(members, func(m kv.Member) bool { return m.ID == id && m.Learner && m.Name != "" })
	for _, old := range members {
		if i >= 0 && !old.Learner && old.Name == members[i].Name && sharesAddr(old, members[i]) {
			changes = append(changes, machine.MemberChange{Op: machine.RemoveMember, Member: kv.Member{ID: old.ID}})
		}
	}
	promoted := kv.Member{ID: id, Demoted: slices.ContainsFunc(members, func(m kv.Member) bool { return m.ID == id && m.Demoted })}
	return n.changeMembers(ctx, append(changes, machine.MemberChange{Op: machine.PromoteMember, Member: promoted})...)
}

func (n *Node) RemoveMember(ctx context.Context, id kv.MemberID) error {
	change := machine.MemberChange{Op: machine.RemoveMember, Member: kv.Member{ID: id}}
	if n.authorize(ctx, kv.ManageCluster) == nil { // a denial is reported below
		if err := n.journal.AwaitHandover(ctx, id); err != nil {
			return err
		}
	}
	if id != n.id {
		return n.changeMembers(ctx, change)
	}
	// The member removes itself, and may never receive the log entry of its own removal. A follower
	// therefore cannot wait for that entry. It sends the change to the leader and waits for the
	// leader's response.
	if err := n.Authorize(ctx, kv.ManageCluster); err != nil {
		return err
	}
	return n.changeOnLeader(ctx, []machine.MemberChange{change}, func() bool { return n.replica.Status().Role == replica.Leader })
}

func (n *Node) UpdateMember(ctx context.Context, m kv.Member) error {
	m.Zone, m.NeverVote, m.Demoted = "", false, false // an update ignores them, and older programs cannot decode them
	_, err := n.proposeHeader(ctx, nil, func(dst []byte) []byte { return machine.EncodeUpdateMember(dst, m) })
	return err
}

func (n *Node) MoveLeader(ctx context.Context, to kv.MemberID) error {
	if err := n.Authorize(ctx, kv.ManageCluster); err != nil {
		return err
	}
	return mapError(n.replica.TransferLeader(ctx, uint64(to)))
}

func (n *Node) changeMembers(ctx context.Context, changes ...machine.MemberChange) error {
	c := n.events.Begin(ctx, new(events.Call), observe.OpMember)
	err := n.authorize(ctx, kv.ManageCluster)
	if err == nil {
		err = n.changeOnLeader(ctx, changes, func() bool { return true })
	}
	if c != nil {
		n.events.End(ctx, c, err)
	}
	return err
}

// changeOnLeader makes the leader change the membership. If the callback tryHere returns true and
// this member is the leader, this member makes the change. Otherwise it sends the change to the
// leader. If the error is ErrNoLeader, nothing was changed.
func (n *Node) changeOnLeader(ctx context.Context, changes []machine.MemberChange, tryHere func() bool) error {
	for {
		if tryHere() {
			if err := n.changeAsLeader(ctx, 0, changes); !errors.Is(err, kv.ErrNotLeader) {
				return err
			}
		}
		if addr := n.leaderAddr(); addr != "" {
			err := n.callPeer(ctx, addr, changeMembersRequest{changes, n.caller(ctx), kv.AuthorOf(ctx)}, new(emptyResponse))
			if err == nil || kv.CodeOf(err) != kv.FailedPrecondition || n.leaderAddr() == addr {
				return err
			}
		}
		// There is no leader, or the leader has changed. Try again after a pause.
		select {
		case <-ctx.Done():
			return kv.ErrNoLeader
		case <-n.done:
			return kv.ErrClosed
		case <-time.After(n.cfg.Heartbeat):
		}
	}
}

func (n *Node) leaderAddr() string {
	leader := kv.MemberID(n.replica.Status().Leader)
	if leader == 0 || n.transport == nil {
		return ""
	}
	for _, m := range n.machine.Members() {
		if m.ID == leader {
			return n.peerAddr(m)
		}
	}
	return ""
}

// changeAsLeader changes the membership. It returns ErrNotLeader unless this member is the leader of the
// given term. The term 0 means any term.
func (n *Node) changeAsLeader(ctx context.Context, term kv.Term, changes []machine.MemberChange) error {
	encoded := n.machine.AppendMembersAuthor(machine.EncodeMembers(nil, changes...), n.caller(ctx), kv.AuthorOf(ctx))
	conf := replica.ConfChange{Term: uint64(term), Context: encoded}
	for _, c := range changes {
		if err := n.machine.RequireLevel(c.Level(), "this change of a member"); err != nil {
			return err
		}
		kind := replica.AddVoter
		switch {
		case c.Op == machine.RemoveMember, c.Op == machine.RemoveAbsentMember:
			kind = replica.RemoveMember
		case c.Op == machine.AddMember && c.Member.Learner, c.Op == machine.DemoteMember:
			kind = replica.AddLearner
		case c.Op != machine.AddMember && c.Op != machine.PromoteMember:
			return kv.Errorf(kv.InvalidArgument, "invalid kind %d for a change of the Raft configuration", c.Op)
		}
		conf.Members = append(conf.Members, replica.MemberChange{Kind: kind, ID: uint64(c.Member.ID)})
	}
	if err := checkPromotions(ctx, n, changes); err != nil {
		return err
	}
	result, err := n.proposeConfChange(ctx, conf)
	if err != nil {
		return mapError(err)
	}
	if err, ok := result.(error); ok {
		return err
	}
	return nil
}

// proposeConfChange proposes a Raft configuration change. It retries while another change or an
// election is in progress, which usually takes milliseconds. It does not retry a change that the
// autopilot has requested, because such a change is valid in only one term. The autopilot retries
// it itself.
func (n *Node) proposeConfChange(ctx context.Context, conf replica.ConfChange) (any, error) {
	timeout := time.After(peerCallTimeout)
	for {
		result, err := n.replica.ProposeConfChange(ctx, conf)
		temporary := errors.Is(err, replica.ErrChangePending) || errors.Is(err, replica.ErrNoLeader)
		if !temporary || conf.Term != 0 {
			return result, err
		}
		select {
		case <-ctx.Done():
			return nil, err
		case <-timeout:
			return nil, err
		case <-time.After(n.cfg.Heartbeat):
		}
	}
}

// publishMember updates the name, the addresses and the version of this member in the member list once
// there is a leader, and after each change of an address.
func (n *Node) publishMember(ctx context.Context) error {
	var logged sync.Once
	for failed := ""; ctx.Err() == nil; {
		moved := n.addresses.Changed()
		if n.Ready(ctx) != nil {
			select { // the member may be quarantined
			case <-ctx.Done():
			case <-time.After(n.cfg.ElectionTimeout):
			}
			continue
		}
		logged.Do(func() {
			s := n.Status()
			n.log.Info("member is ready", "name", n.cfg.Name, "leader", s.Leader, "term", s.Term, "revision", s.Revision, "keys", s.Keys)
		})
		retry := n.machine.ConfigChanged()
		switch err := publishEntry(ctx, n); {
		case err == nil:
			retry = nil
		case kv.CodeOf(err) == kv.Unavailable:
			continue
		case err.Error() != failed:
			failed = err.Error()
			n.log.Warn("cannot update the member list", "error", err)
		}
		select {
		case <-ctx.Done():
		case <-moved:
		case <-retry:
		}
	}
	return nil
}

// publishEntry updates the entry of n in the member list. Two members cannot have the same address. If members have
// exchanged their addresses, it therefore updates their entries in the same command.
func publishEntry(ctx context.Context, n *Node) error {
	entry := n.memberEntry()
	entry.PeerAddrs, entry.ClientAddrs = n.addresses.Own()
	if n.isPublished(entry) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	err := n.UpdateMember(ctx, entry)
	if !errors.Is(err, kv.ErrMemberExists) {
		return err
	}
	entries := []kv.Member{entry}
	for _, m := range n.machine.Members() {
		if addrs := n.addresses.Announced(m.ID); addrs != nil && !slices.Equal(addrs, m.PeerAddrs) {
			m.PeerAddrs = addrs
			entries = append(entries, m)
		}
	}
	if len(entries) > 1 {
		_, err = n.proposeHeader(ctx, nil, func(dst []byte) []byte { return machine.EncodeUpdateMember(dst, entries...) })
	}
	return err
}

// memberEntry returns the entry of this member for the member list. Its peer address is the one that the
// other members use, which can differ from the listen address.
func (n *Node) memberEntry() kv.Member {
	m := kv.Member{ID: n.id, Name: n.cfg.Name, ClientAddrs: n.cfg.ClientAddrs, Version: Version, Level: n.cfg.level()}
	if addr := cmp.Or(n.cfg.Peers[n.cfg.Name], n.cfg.PeerAddr); addr != "" {
		m.PeerAddrs = []string{addr}
	} else {
		m.PeerAddrs = n.cfg.Cluster.Advertise
	}
	return m
}

// isPublished reports whether the member list already contains the data of the given entry. It also
// returns true if this member was removed from the list.
func (n *Node) isPublished(entry kv.Member) bool {
	for _, m := range n.machine.Members() {
		if m.ID == entry.ID {
			return m.Name == entry.Name && m.Version == entry.Version && m.Level == entry.Level &&
				(len(entry.PeerAddrs) == 0 || slices.Equal(m.PeerAddrs, entry.PeerAddrs)) &&
				(len(entry.ClientAddrs) == 0 || slices.Equal(m.ClientAddrs, entry.ClientAddrs))
		}
	}
	return true
}
