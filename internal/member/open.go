package member

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/concord-kv/concord/internal/cluster/bootstrap"
	"github.com/concord-kv/concord/internal/member/contacts"
	"github.com/concord-kv/concord/internal/member/testhooks"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/sys/logqueue"
	"github.com/concord-kv/concord/kv"
)

// Open opens the member that cfg describes. The data directory is locked until the member is
// closed. If the cluster does not exist yet, Open waits for the other members until ctx ends.
func Open(ctx context.Context, cfg Config) (*Node, error) {
	if env := testhooks.FromContext(ctx); env != nil {
		files := cfg.Hooks.Files
		cfg.Hooks.Environment = *env
		if env.Files == nil {
			cfg.Hooks.Files = files
		}
	}
	if host, ok := ctx.Value(hostKey{}).(Host); ok {
		cfg.Host = host
	}
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("open member: %w", err)
	}
	discarded := false
	for {
		n, err := openMember(ctx, cfg)
		discard, mustDiscard := errors.AsType[*discardError](err)
		_, clusterExists := errors.AsType[*bootstrap.ClusterExistsError](err)
		switch {
		case err == nil:
			return n, nil
		case mustDiscard && !discarded:
			// Discard the data at most once per call of Open. A broken disk can also damage the new
			// data, so this loop could otherwise run forever.
			discarded = true
			if err := cfg.discardData(discard); err != nil {
				return nil, reportOpenError(ctx, cfg, err)
			}
		case errors.Is(err, errNewID): // the attempt has saved a new ID in member.json
		case errors.Is(err, errNewAddrs):
			cfg.Logger.Info("the addresses of this machine have changed; searching for the cluster with the new ones")
		case clusterExists && !cfg.JoinExisting:
			// The other members have formed the cluster without this member. An operator may have
			// added this member later, so try to join the cluster.
			cfg.JoinExisting = true
		default:
			return nil, reportOpenError(ctx, cfg, err)
		}
		if err := cfg.reopenListener(); err != nil {
			return nil, reportOpenError(ctx, cfg, err)
		}
	}
}

// openMember is one attempt to start the member. After an error, all its files and ports are
// closed.
func openMember(ctx context.Context, cfg Config) (_ *Node, err error) {
	n := newNode(cfg)
	n.onClose("logger", func() error {
		logqueue.Flush(cfg.Logger)
		return nil
	})
	defer func() {
		if err != nil {
			if n.transport == nil && n.cfg.PeerListener != nil {
				_ = n.cfg.PeerListener.Close() // it has accepted no connection
			}
			err = errors.Join(fmt.Errorf("open member in %s: %w", cfg.Dir, err), n.Close())
		}
	}()
	if err := n.initSecurity(); err != nil {
		return nil, err
	}
	n.wildcards.recordGuess(cfg.Host.GuessedAddrs)
	n.cfg.ClientAddrs, err = n.wildcards.replace(cfg.ClientAddrs...)
	if err != nil {
		return nil, err
	}
	peers := newPeerHandler(cfg.ElectionTimeout)
	defer func() {
		if err != nil && peers.sentFailure {
			err = &reportedError{err}
		}
	}()

	// 1. Lock the data directory and inspect it. This step changes no data.
	responded := reportIfDiskHangs(ctx, cfg)
	s, err := n.inspect(peers)
	responded()
	if errors.Is(err, fs.ErrPermission) {
		n.announceFailedStart(ctx, err, peers)
	}
	if err != nil {
		return nil, err
	}
	if err := n.checkNoCopy(s.facts.File); err != nil {
		return nil, err
	}
	if err := n.checkPeerReleases(ctx, s.facts.File); err != nil {
		return nil, err
	}

	// 2. Decide whether the member may use the data directory. Depending on the error, Open either
	//    fails, or discards the data and
	// tries again.
	if err := s.decideAndAct(ctx); err != nil {
		return nil, err
	}

	// 3. Save the identity. A new directory gets a random member ID.
	responded = reportIfDiskHangs(ctx, cfg)
	id, err := n.saveStart(s.facts)
	responded()
	if err != nil {
		return nil, err
	}
	n.logStart(id)
	n.watchProcess(ctx, id.ID)

	// 4. Form or join a cluster if the member has none. Then read the snapshot and the log.
	id, members, err := n.enterCluster(ctx, id, peers)
	if err == nil {
		cfg.reportLoading()
		err = n.openState(id)
	}
	if kv.CodeOf(err) == kv.DataLoss { // damage is a new fact, so step 2 is repeated
		return nil, s.decideAfterDamage(ctx, id, err)
	}
	if err != nil {
		return nil, err
	}

	// 5. Start Raft and the other loops. The member has not voted or acknowledged an entry in the
	//    earlier steps.
	if err := n.startServing(ctx, id, members, peers); err != nil {
		return nil, err
	}
	n.awaitReplay(ctx)

	// 6. A sole voter searches for another cluster with the same name. Before the replay, the
	//    member list is that of the last snapshot, in which a founder can still be the only voter.
	n.searchHistories(ctx)
	if n.transport != nil && !n.cfg.ServeConflict {
		if err := n.searchConflict(ctx); err != nil {
			return nil, err
		}
	}
	if env := testhooks.FromContext(ctx); env != nil {
		env.Member = hooks{Node: n}
	}
	return n, nil
}

// enterCluster starts the transport, and forms or joins a cluster if the member has none yet. The
// returned member list is nil unless the member has just joined with the option JoinExisting.
func (n *Node) enterCluster(ctx context.Context, id memberfile.File, peers *peerHandler) (
	_ memberfile.File, members []kv.Member, err error,
) {
	if _, err := loadRecord(id); err != nil {
		return id, nil, err
	}
	if id.ClusterID == 0 && n.cfg.JoinExisting {
		id, members, err = n.claimMembership(ctx, id)
		if err != nil {
			return id, nil, err
		}
	}
	if n.cfg.hasPeers() {
		if err := n.startTransport(id, peers); err != nil {
			return id, nil, err
		}
	}
	if id.ClusterID != 0 {
		return id, members, nil
	}
	err = n.wildcards.whileCurrent(ctx, n.cfg.ElectionTimeout, func(ctx context.Context) (err error) {
		id, err = n.bootstrapCluster(ctx, id, peers)
		return err
	})
	if err == nil && n.cfg.Heal {
		// Save member.json a second time, so that its backup copy also has the cluster ID. If the
		// file is damaged later, the member needs the ID from that copy to repair itself.
		err = memberfile.Save(n.cfg.Hooks.Files, n.cfg.Dir, id)
	}
	return id, nil, err
}

// startServing starts the member's background goroutines, after its data was loaded.
func (n *Node) startServing(ctx context.Context, id memberfile.File, members []kv.Member, peers *peerHandler) error {
	n.snapshotAddrs = n.listedAddrs(n.id) // the log is not applied yet
	// This data directory may have been copied from a member that is still running. Check this
	// before connecting to the peers, because the new connections could displace those of the
	// original member.
	isClone, err := n.originalRuns(ctx)
	if err != nil {
		return err
	}
	if isClone {
		return n.recordCopy(id)
	}
	if n.transport != nil && !n.cfg.OperatorManaged {
		n.addPeers(n.machine.Members())
		n.contacts = contacts.New(n.contactHost(kv.ClusterID(id.ClusterID)))
	}
	n.loadConflicts(id)
	loops := n.commonLoops()
	if n.transport != nil {
		watchDuplicates, err := n.answerBootstraps(id, peers)
		if err != nil {
			return err
		}
		n.addPeers(members)
		peers.serve(n)
		loops = append(loops, watchDuplicates, n.watchConflicts, n.updatePeers, n.findPeers(id), n.removal.Watch, n.journal.Fill,
			n.healing.RemoveOlderCopies, n.healing.Report, n.watchStoppedVoters)
	}
	n.runLoops(loops...)
	return nil
}

// awaitReplay waits until a restarted member has applied the committed entries in its own log, so
// that [kv.Eventual] reads see the old keys. It needs no other member.
func (n *Node) awaitReplay(ctx context.Context) {
	// Wait until the committed entries of the local log are applied. It is safe to go on if the
	// wait fails, because the barrier rejects reads until they are.
	if n.path.AwaitReplay(ctx) != nil || !n.isOnlyVoter() {
		return
	}
	// Limit the wait for this sole voter to elect itself, because a full disk prevents the
	// election.
	ctx, cancel := context.WithTimeout(ctx, n.cfg.ElectionTimeout)
	defer cancel()
	// Wait until the whole log is applied. After a crash, the commit index on disk may not cover
	// all acknowledged writes.
	_ = n.replica.WaitApplied(ctx, n.wal.LastIndex())
	_ = n.path.AwaitLevel(ctx) // the data of an old release
}

// commonLoops returns the background loops that every member runs, whether it is standalone or has
// peers. It also sets n.closing.repair, which repairs damaged files at shutdown.
func (n *Node) commonLoops() []func(context.Context) error {
	loops := append(n.leaderTasks(), n.runReplica, n.SampleStats, n.watchDiskSpace, n.limitDiskUse, n.watchMemory,
		n.raiseLevel, n.publishMember, n.PublishPlacement, n.followSettings, n.journal.Write, n.journal.Maintain,
		n.watchQuarantine, n.ReportStatus, n.watches.Run, n.contactLoop(), n.endWhenSecretIsRetired)
	if n.transport == nil {
		loops = append(loops, n.warnWithoutPeers)
	}
	if n.cfg.hasDoctor() {
		loops = append(loops, n.doctor.Run)
	}
	checks, repair := n.integrityLoops()
	n.closing.repair = repair
	return append(loops, checks...)
}

// logStart logs what the member does next, such as searching for its cluster, and which other
// members it needs for that.
func (n *Node) logStart(id memberfile.File) {
	var others []string
	for name := range n.cfg.Peers {
		if name != n.cfg.Name {
			others = append(others, name)
		}
	}
	slices.Sort(others)
	size := n.cfg.Cluster.Size
	configuredToJoin := n.cfg.Cluster.JoinOnly || n.cfg.NeverVote
	hadCluster := id.JoinOnly || len(id.RejoinAt) > 0
	var message string
	switch {
	case id.ClusterID != 0:
		message = "member starts"
	case configuredToJoin || hadCluster:
		message = "member starts; it searches for its cluster, and never forms a new one"
	case size > 1:
		message = fmt.Sprintf("member starts; it searches for its cluster, or for %d other members to form one", size-1)
	case size == 1:
		message = "member starts; it searches for its cluster, or forms one"
	case n.cfg.Rejoin:
		message = "member starts; it joins the cluster of the other members"
	case len(others) > 0:
		message = "member starts; it waits for all other members to form a cluster"
	default:
		message = "member starts a new cluster of one member"
	}
	args := []any{"name", n.cfg.Name, "id", kv.MemberID(id.ID), "dir", n.cfg.Dir}
	if size > 0 {
		args = append(args, "cluster-name", n.cfg.Cluster.Name)
	}
	if id.ClusterID != 0 {
		args = append(args, "cluster", kv.ClusterID(id.ClusterID))
	}
	if len(others) > 0 {
		args = append(args, "others", others)
	}
	n.log.Info(message, args...)
}

func (n *Node) maxCommandBytes() int {
	const overhead = 1 << 20
	return int(n.cfg.Limits.RequestBytes) + overhead
}

// runReplica runs Raft. If Raft fails, runReplica reports the cause to another member.
func (n *Node) runReplica(ctx context.Context) error {
	err := n.replica.Run(ctx)
	if errors.Is(err, replica.ErrLostEntries) {
		// Record in member.json that log entries were lost, because only the current leader can
		// detect this. Without the record, this member could restart and help to elect a leader
		// that lacks an acknowledged write.
		saveErr := n.updateMemberFile(func(f *memberfile.File) { f.LogLost = true })
		err = n.dataLossError(fmt.Errorf("%w: the disk has lost data that it had reported as synced, or the data directory is an old copy", err))
		isCopy := n.healing.AnnounceFailure(ctx, err)
		if isCopy {
			err = n.recordCopy(n.savedMemberFile())
		}
		return errors.Join(err, saveErr)
	}
	if err != nil {
		n.healing.AnnounceFailure(ctx, err)
	}
	return err
}
