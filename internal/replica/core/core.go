package core

import (
	"fmt"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/cluster/channel"
	"github.com/concord-kv/concord/internal/replica/detector"
	"github.com/concord-kv/concord/internal/storage/raftlog"
)

// never is the timestamp of an event that has not happened. Subtracting it does not overflow.
const never = -maxNumber

// Config configures a [Core].
type Config struct {
	// ID is the ID of this member. It must not be 0.
	ID uint64
	// Incarnation is a random number, chosen at each start of the member.
	Incarnation uint64
	// Seed determines all random numbers of the core, such as election timeouts.
	Seed uint64
	// Now is the start time, on the clock of Input.Now.
	Now int64
	// Snapshot is the snapshot from which the state machine was restored. It is the
	// zero value for a new member that joins a cluster.
	Snapshot SnapshotInfo
	// Log contains the log entries after Snapshot, and may contain earlier ones.
	Log     LogReader
	Options Options
	// Rank returns [Standing.Rank] for a voter. It may be nil.
	Rank func(voter uint64) int
	// Receiving and AwaitsRest are the same as in [detector.Config].
	Receiving, AwaitsRest func(from uint64) bool
	// LostIndex is the [State.LostIndex] that an earlier process has found, or 0.
	LostIndex uint64
	// Logger receives the messages of raft. It may be nil.
	Logger Logger
}

// Core is the deterministic part of a replica. [Core.Step] processes an event, and [Core.Take]
// returns the resulting work. A Core is not safe for concurrent use. It panics if an invariant is
// violated or the log cannot be read; the member must then stop.
type Core struct {
	id, incarnation uint64
	options         Options
	rank            func(voter uint64) int // may be nil
	node            *raft.RawNode
	storage         *raftStorage
	logger          Logger

	now      int64 // time of the last input
	wall     int64 // Input.Wall of the last tick
	lastTick int64
	// processPaused is the total time for which this process was paused; see runTime.
	processPaused int64
	// emptyCacheAt is the time at which the core empties its cache of log entries, or 0.
	emptyCacheAt int64
	// nextTick is the last result of NextTick.
	nextTick            int64
	ticksSinceHeartbeat int
	state               State
	out                 Output // of the next Take

	conf       configuration
	detector   *detector.Detector
	peers      map[uint64]*peerState
	memory     memoryState
	writes     logWrites
	comparison diskComparison
	following  following
	tasks      taskQueue
	snapshots  snapshots
	queue      groupQueue
	reads      readRequests
	lease      readLease
	promise    leasePromise
	election   election
	clock      clusterClock
	flow       proposalFlow
	commits    commitMessages

	// The following fields are only used by the leader.

	forwarded forwardedGroups
	tenure    tenure
	appends   map[uint64]sentAppend // by follower
	// rationUsed contains followers for the current heartbeat interval; see stepRationed.
	rationUsed map[uint64]bool
	// termStart is the index of the first entry of this leader's term, or noIndex.
	termStart uint64
}

// New returns a core that continues from the snapshot and log in cfg.
func New(cfg Config) (*Core, error) {
	opt, err := cfg.Options.WithDefaults()
	if err != nil {
		return nil, err
	}
	if isReservedID(cfg.ID) {
		return nil, fmt.Errorf("replica: invalid member ID %x: 0 and the largest IDs are reserved", cfg.ID)
	}
	c := &Core{
		id:          cfg.ID,
		incarnation: cfg.Incarnation,
		options:     opt,
		rank:        cfg.Rank,
		now:         cfg.Now,
		lastTick:    cfg.Now,
		peers:       map[uint64]*peerState{},
		termStart:   noIndex,
	}
	if c.storage, err = newStorage(cfg.Log, cfg.Snapshot, opt.CacheBytes); err != nil {
		return nil, err
	}
	c.storage.lacksMember = c.conf.hasMemberNotIn
	hs, conf, err := c.storage.InitialState()
	if err != nil {
		return nil, err
	}
	c.logger = cfg.Logger
	if err := c.startRaft(); err != nil {
		return nil, err
	}
	c.setConfiguration(conf, cfg.Snapshot.Index)
	c.writes.hardState = raftlog.HardState{Term: hs.GetTerm(), Vote: hs.GetVote(), Commit: hs.GetCommit()}
	c.writes.lastIndex = c.storage.last
	c.writes.savedCommit = max(cfg.Log.State().Commit, cfg.Snapshot.Index)
	c.writes.durableCommit = c.writes.savedCommit
	c.state = State{Term: hs.GetTerm(), Commit: hs.GetCommit(), Applied: cfg.Snapshot.Index, confState: c.conf.state}
	c.snapshots.lastSize = cfg.Snapshot.Size
	c.snapshots.oldest = cfg.Snapshot.Index
	if c.clock.logged, err = c.lastLogTime(); err != nil {
		return nil, err
	}
	c.detector = detector.New(detector.Config{
		ID:                cfg.ID,
		Incarnation:       cfg.Incarnation,
		HeartbeatInterval: opt.HeartbeatInterval,
		ElectionTimeout:   opt.ElectionTimeout,
		JumboFrames:       opt.JumboFrames,
		Receiving:         cfg.Receiving,
		AwaitsRest:        cfg.AwaitsRest,
	}, c.conf.roster(), cfg.Now)
	c.startElections(cfg.Seed)
	c.state.LostIndex = cfg.LostIndex
	return c, nil
}

func (c *Core) startRaft() (err error) {
	opt := &c.options
	c.node, err = raft.NewRawNode(&raft.Config{
		ID:            c.id,
		ElectionTick:  int(opt.ElectionTimeout / opt.TickInterval),
		HeartbeatTick: c.heartbeatTicks(),
		Storage:       c.storage,
		Applied:       c.storage.snapshot.Index,

		AsyncStorageWrites: true,
		PreVote:            true,
		CheckQuorum:        true,
		StepDownOnRemoval:  true,
		// The raft library must not forward proposals, because [Core] does that itself. Core
		// ensures that the leader accepts each proposal at most once, and only in the term in which
		// it was sent.
		DisableProposalForwarding: true,
		ReadOnlyOption:            raft.ReadOnlySafe,

		MaxSizePerMsg:             uint64(opt.MaxMessageBytes),
		MaxInflightMsgs:           256,
		MaxInflightBytes:          uint64(opt.MaxInflightBytes),
		MaxUncommittedEntriesSize: uint64(max(8*opt.MaxEntryBytes, 2*opt.MaxCommandBytes)),
		MaxCommittedSizePerReady:  uint64(16 * opt.MaxMessageBytes),

		Logger: raftLogger{c.logger},
	})
	return err
}

// Step processes one input.
func (c *Core) Step(in Input) {
	c.advance(in.Now)
	switch in.Kind {
	case InputTick:
		c.wall = in.Wall
	case InputMessage:
		if err := c.receive(in.Peer, in.Payload); err != nil {
			c.out.Rejected = append(c.out.Rejected, Rejected{From: in.Peer, Err: err})
		}
	case InputPropose:
		c.enqueueGroup(in.Group)
	case InputWritten:
		c.writesDone(in.Seq)
	case InputApplied:
		c.taskDone(in.Applied)
	case InputRead:
		c.reads.start(in.ID, in.Count, c.now)
	case InputConfChange:
		c.requestChange(in.ID, in.Change)
	case InputTransferLeader:
		c.transferLeader(in.Peer)
	case InputPeerUp:
		c.peerUp(in.Peer)
	case InputPeerDown:
		c.peerDown(in.Peer)
	case InputUnreachable:
		c.unreachable(in.Peer)
	case InputTakeSnapshot:
		c.snapshots.requested = true
	case InputSnapshotCreated:
		c.snapshotCreated(in.Snapshot, in.Index)
	case InputSnapshotFailed:
		c.snapshotFailed()
	case InputSnapshotsRemoved:
		c.snapshotsRemoved(in.Index)
	case InputSnapshotSent:
		c.snapshotSent(in.Peer, in.OK)
	case InputSnapshotReceived:
		if err := c.snapshotReceived(in.Peer, in.Payload, in.Snapshot); err != nil {
			c.out.Rejected = append(c.out.Rejected, Rejected{From: in.Peer, Err: err})
		}
	case InputSetReadLease:
		c.options.ReadLease = in.OK
	case InputFault:
		c.detector.SetExternalFault(detector.Fault(in.ID))
	case InputMemory:
		c.setMemory(*in.Memory)
	case InputSnapshotMeasured:
		c.snapshotMeasured(in.Snapshot)
	case InputSnapshotRefused:
		c.snapshotRefused(in.Snapshot.NeededMemory())
	case InputDeparture:
		c.detector.SetDeparture(detector.Departure(in.ID))
	case InputAdvanceTime:
		c.clock.advance(c.now, in.Time)
	default:
		panic(fmt.Sprintf("replica: unknown input kind %d", in.Kind))
	}
	// Stop counting newly committed proposals against the leader's limit on uncommitted ones. If
	// this were delayed until [Core.Take], commands forwarded by followers could use up the limit
	// and starve the leader's own commands.
	if len(c.forwarded.groups) > 0 {
		c.flow.entries.finish(c.node.BasicStatus().GetCommit(), c.now)
	}
}

// Take returns the messages to send, the log writes to make and the other work that has accumulated
// since its last call.
func (c *Core) Take() Output {
	c.readdressSnapshot()
	c.offerSnapshot()
	c.observeRaft()
	c.checkHealth()
	c.updateCompletion()
	for {
		c.propose()
		c.forwardGroups()
		c.proposeChange()
		c.retryLeaveJoint()
		c.startRead()
		if !c.node.HasReady() {
			break
		}
		c.ready(c.node.Ready())
	}
	c.issueTasks()
	c.updateLease()
	c.updateLeadership()
	c.state.OnlyVoter = c.state.TermCommitted && c.conf.isOnlyVoter(c.id)
	out := c.out
	out.State = c.state
	c.out = Output{}
	return out
}

// State returns the state to publish before the first call of Take. Afterwards, use [Output.State].
func (c *Core) State() State { return c.state }

// Now returns the time of the last input.
func (c *Core) Now() int64 { return c.now }

// SetWall replaces the [Input.Wall] of the last tick, without checking any timer.
func (c *Core) SetWall(wall int64) { c.wall = wall }

// advance sets the time and checks all timeouts.
func (c *Core) advance(now int64) {
	c.now = max(c.now, now)
	tick := int64(c.options.TickInterval)
	expected := max(c.lastTick+int64(c.options.HeartbeatInterval), c.nextTick)
	if late := c.now - expected; late > tick {
		// The process was suspended. Do not count that time, or the member would start an election
		// before it reads the messages that have arrived meanwhile.
		c.skipPause(late / tick * tick)
	}
	c.detector.SetTime(c.now, c.processPaused)
	for c.lastTick+tick <= c.now {
		c.lastTick += tick
		if c.isLeader() { // other members use checkElectionTimeout instead of raft's timer
			c.tickRaft()
		}
	}
	c.checkElectionTimeout()
	c.saveCommitIndex()
	c.checkDisk()
	c.checkLeader()
	c.checkLeaderless()
	c.checkForwardedGroups()
	c.checkRead()
	c.checkCampaign()
	c.checkCommits()
	c.checkCache()
}

// skipPause is called after this process was suspended for duration nanoseconds. It adjusts the
// timers, so that they do not count this time.
func (c *Core) skipPause(duration int64) {
	c.lastTick += duration
	c.processPaused += duration
	for i := range c.writes.pending { // the disk is not to blame for this time
		c.writes.pending[i].started += duration
	}
}

// runTime returns the time on a clock that stops while this process is paused.
func (c *Core) runTime() int64 { return c.now - c.processPaused }

func (c *Core) ready(rd raft.Ready) {
	c.observeRaft()
	for _, m := range rd.Messages {
		if m.GetTo() == raft.LocalApplyThread {
			c.entriesCommitted(m.GetEntries())
		}
	}
	var voteRequests []*raftpb.Message
	for _, m := range rd.Messages {
		switch {
		case m.GetTo() == raft.LocalAppendThread:
			c.storageAppend(m)
		case m.GetTo() == raft.LocalApplyThread:
			c.snapshots.newBytes += c.tasks.add(m.GetEntries())
		case m.GetType() == raftpb.MsgVote:
			voteRequests = append(voteRequests, m)
		default:
			c.send(m)
		}
	}
	// Hold back vote requests until the new term is on disk; the raft library does not do that.
	// Otherwise, this member could win with the others' votes, crash, and forget the term. It could
	// then win the same term again, and write different entries at the same indexes.
	if len(voteRequests) > 0 {
		c.deliverWhenDurable(voteRequests)
	}
	for _, rs := range rd.ReadStates {
		c.readIndexReceived(rs)
	}
	c.flow.entries.finish(c.state.Commit, c.now)
	c.checkProposedChange()
	c.observeTermCommit()
}

var roleOfRaftState = [...]Role{
	raft.StateFollower:     Follower,
	raft.StateCandidate:    Candidate,
	raft.StateLeader:       Leader,
	raft.StatePreCandidate: PreCandidate,
}

// observeRaft copies the state of raft to c.state, and reacts to a change of the term, the leader
// or the role.
func (c *Core) observeRaft() {
	s := c.node.BasicStatus()
	old := c.state
	c.state.Term = s.GetTerm()
	c.state.Leader = s.Lead
	c.state.Commit = s.GetCommit()
	if c.state.Commit < old.Commit || c.state.Term < old.Term {
		panic(fmt.Sprintf("replica: term %d and commit index %d changed to %d and %d", old.Term, old.Commit, c.state.Term, c.state.Commit))
	}
	c.state.Role = roleOfRaftState[s.RaftState]
	c.conf.transferring = s.LeadTransferee != raft.None
	if c.state.Term != old.Term || c.state.Leader != old.Leader || c.state.Role != old.Role {
		c.leaderChanged(old)
	}
}

// leaderChanged is called after a change of the term, the leader or the role.
func (c *Core) leaderChanged(old State) {
	if c.state.Leader != raft.None {
		c.election.campaignAt = 0
		c.election.attempts = 0
		c.state.Leaderless = false
	} else if old.Leader != raft.None {
		c.election.leaderlessSince = c.now
	}
	c.observeLeader()
	c.sendCommits()
	c.reads.sent = false // repeat the request, to the new leader
	if c.state.Term != old.Term || c.state.Role != old.Role {
		c.roleChanged(old)
	}
}

// RoleChanged discards all state that belongs to the previous term or role, and begins the new
// role.
func (c *Core) roleChanged(old State) {
	c.failPendingChange(ErrNotLeader)
	c.forwarded = forwardedGroups{}
	c.appends = map[uint64]sentAppend{}
	c.rationUsed = map[uint64]bool{}
	c.flow.reset()
	transferred := c.lease.ended
	c.lease = readLease{}
	c.state.TermCommitted = false
	c.state.SlowWrite = 0
	c.detector.RoleChanged()
	c.comparison = diskComparison{}
	c.termStart = noIndex
	c.ticksSinceHeartbeat = 0
	c.resetElectionTimeout()

	campaignsAfterTimeout := c.state.Role == Candidate && c.election.campaignAt == 0
	lostLeadership := old.Role == Leader && c.state.Leader == raft.None
	mayLeadAgain := !transferred && !c.state.DiskStalled && c.conf.isVoter(c.id)
	switch {
	case c.isLeader():
		c.conf.lastChange = c.writes.lastIndex
		c.conf.takesOwnVote = false
		c.startClock()
		c.startTenure()
	case campaignsAfterTimeout && !c.conf.isOnlyVoter(c.id):
		// This member has started an election. Schedule its next attempt now, so that it need not
		// wait a full election timeout after a split vote.
		c.planRetry()
	case lostLeadership && mayLeadAgain:
		// A candidate has made this leader step down, but that candidate might lose the election.
		// Schedule a campaign, so that the cluster does not wait for a full election timeout.
		c.election.attempts = 1
		c.planRetry()
	}
}

// observeTermCommit checks whether this leader has committed an entry of its term. The leader must
// not serve reads before that. The raft library does not enforce this rule if the leader is the
// only voter (etcd-io/raft#105).
func (c *Core) observeTermCommit() {
	hasCommittedInTerm := c.isLeader() && c.state.Commit >= c.termStart
	if hasCommittedInTerm && !c.state.TermCommitted {
		c.state.TermCommitted = true
		for _, m := range c.reads.waitingForCommit {
			_ = c.node.Step(m)
		}
		c.reads.waitingForCommit = nil
	}
}

func (c *Core) updateLeadership() {
	if !c.isLeader() || c.state.Applied < c.termStart {
		c.state.LeaderSince = 0
	} else if c.state.LeaderSince == 0 {
		c.state.LeaderSince = max(c.now, 1)
	}
	c.state.minTime = c.clock.logged
	c.state.timeOffset = c.clock.base*1e6 - c.clock.since
	c.state.confState = c.conf.state
}

func (c *Core) isLeader() bool { return c.state.Role == Leader }

func (c *Core) leadsTerm(term uint64) bool { return c.isLeader() && term == c.state.Term }

func (c *Core) receive(from uint64, payload []byte) error {
	e, err := parseEnvelope(payload)
	if err != nil {
		return err
	}
	c.detector.MessageReceived(from)
	switch e.kind {
	case wireRaft, wireHeartbeat, wireHeartbeatResp:
		return c.receiveRaft(from, decodeRaftHeader(e), e.variable)
	case wireForward:
		if isHealthMessage(e) {
			return c.receiveHealth(from, e)
		}
		return c.receiveForward(from, decodeForward(e))
	case wireForwardStatus:
		c.receiveForwardStatus(from, decodeForwardStatus(e))
	case wireChange:
		return c.receiveChange(from, decodeChangeMessage(e))
	case wireChangeRejected:
		return c.receiveChangeRejected(decodeChangeRejected(e))
	case wireTransfer:
		c.receiveTransfer(decodeTransfer(e))
	}
	return nil
}

func (c *Core) send(m *raftpb.Message) {
	if c.withhold(m) {
		return
	}
	ch := channel.Control
	header := raftHeader{kind: wireRaft}
	switch m.GetType() {
	case raftpb.MsgSnap:
		c.sendSnapshot(m)
		return
	case raftpb.MsgApp:
		c.omitRepeatedEntries(m)
		if c.delayAppend(m) {
			return
		}
		ch = channel.Append
	case raftpb.MsgAppResp:
		ch = channel.Append
	case raftpb.MsgHeartbeat:
		header = c.heartbeatHeader(m)
		c.addCompletion(m)
	case raftpb.MsgHeartbeatResp:
		header = c.heartbeatRespHeader(m)
		c.addCompletion(m)
	case raftpb.MsgVote, raftpb.MsgPreVote, raftpb.MsgVoteResp, raftpb.MsgPreVoteResp:
		c.addAppliedEntry(m)
	}
	payload := encodeRaft(header, m)
	c.detector.ObserveSize(len(payload))
	c.sendPayload(m.GetTo(), ch, payload)
}

func (c *Core) sendPayload(to uint64, ch channel.Kind, payload []byte) {
	c.out.Messages = append(c.out.Messages, Message{To: to, Channel: ch, Payload: payload})
}

// respond completes a request with an error.
func (c *Core) respond(kind ResponseKind, id uint64, err error) {
	c.out.Responses = append(c.out.Responses, Response{Kind: kind, ID: id, Err: err})
}

// unreachable tells raft that a message to peer was dropped.
func (c *Core) unreachable(peer uint64) {
	c.node.ReportUnreachable(peer)
	// The dropped message may have carried commands for the leader. Ask the leader at the next tick
	// which commands it is missing.
	if peer == c.state.Leader {
		c.queue.resendAt = min(c.queue.resendAt, c.now+int64(c.options.TickInterval))
	}
}
