package member

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/concord-kv/concord/internal/cluster/bootstrap"
	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/member/contacts"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/member/testhooks"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/storage/datadir"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// Open opens the member that cfg describes. The data directory is locked until the member is closed. If the
// cluster does not exist yet, Open waits for the other members until ctx ends.
func Open(ctx context.Context, cfg Config) (*Node, error) {
	if env := testhooks.FromContext(ctx); env != nil {
		files := cfg.Hooks.Files
		cfg.Hooks.Environment = *env
		if env.Files == nil {
			cfg.Hooks.Files = files
		}
	}
	if r, ok := ctx.Value(releaseKey{}).(release); ok {
		cfg.release = r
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
		case mustDiscard && !discarded: // a broken disk can also damage the new data
			discarded = true
			if err := cfg.discardData(discard); err != nil {
				return nil, err
			}
		case errors.Is(err, errNewID):
		case clusterExists && !cfg.JoinExisting:
			// The other members have formed the cluster without this member. An operator may have
			// added this member later, so try to join the cluster.
			cfg.JoinExisting = true
		default:
			return nil, err
		}
		if err := cfg.reopenListener(); err != nil {
			return nil, err
		}
	}
}

func openMember(ctx context.Context, cfg Config) (_ *Node, err error) {
	n := newNode(cfg)
	n.service.resume()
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
	peers := newPeerHandler(cfg.ElectionTimeout)
	s, err := n.inspect(peers)
	if errors.Is(err, fs.ErrPermission) {
		n.announceFailedStart(ctx, err, peers)
	}
	if err != nil {
		return nil, err
	}
	if err := n.checkNoCopy(s.facts.File); err != nil {
		return nil, err
	}
	if err := s.proceed(ctx); err != nil {
		return nil, err
	}
	id, err := n.saveStart(s.facts)
	if err != nil {
		return nil, err
	}
	n.logStart(id)
	id, members, err := n.enterCluster(ctx, id, peers)
	if err == nil {
		err = n.openState(id)
	}
	if kv.CodeOf(err) == kv.DataLoss {
		return nil, s.fail(ctx, id, err)
	}
	if err != nil {
		return nil, err
	}
	if err := n.startServing(ctx, id, members, peers); err != nil {
		return nil, err
	}
	if env := testhooks.FromContext(ctx); env != nil {
		env.Member = hooks{n}
	}
	return n, nil
}

// enterCluster starts the transport. A member without a cluster then forms or joins one, and may learn its members.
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
	id, err = n.bootstrapCluster(ctx, id, peers)
	if err == nil && n.cfg.Heal {
		err = memberfile.Save(n.cfg.Hooks.Files, n.cfg.Dir, id) // healing needs the cluster in the previous version too
	}
	return id, nil, err
}

// startServing starts the loops of a member whose state is open.
func (n *Node) startServing(ctx context.Context, id memberfile.File, members []kv.Member, peers *peerHandler) error {
	if n.originalRuns(ctx) { // before this member connects to its peers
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
		loops = append(loops, watchDuplicates, n.watchConflicts, n.updatePeers, n.findPeers(id), n.endWhenRemoved, n.journal.Fill,
			n.removeOlderCopies)
	}
	n.start(loops...)
	n.searchHistories(ctx)
	if n.transport != nil && !n.cfg.ServeConflict {
		return n.searchConflict(ctx)
	}
	return nil
}

func (n *Node) commonLoops() []func(context.Context) error {
	loops := append(n.leaderTasks(), n.runReplica, n.SampleStats, n.watchDiskSpace, n.limitDiskUse, n.watchMemory,
		n.publishMember, n.PublishPlacement, n.followSettings, n.journal.Write, n.journal.Maintain,
		n.watchAlarms, n.ReportStatus, n.watches.Run, n.contactLoop(), n.endWhenSecretIsRetired)
	if n.transport == nil {
		loops = append(loops, n.warnWithoutPeers)
	}
	if n.cfg.Hooks.Files == vfs.OS() && n.cfg.Hooks.Dial == nil { // it examines the real machine
		loops = append(loops, n.doctor.Run)
	}
	checks, repair := n.integrityLoops()
	n.closing.repair = repair
	return append(loops, checks...)
}

// logStart logs what the member does next, such as searching for its cluster, and which other members it
// needs for that.
func (n *Node) logStart(id memberfile.File) {
	var others []string
	for name := range n.cfg.Peers {
		if name != n.cfg.Name {
			others = append(others, name)
		}
	}
	slices.Sort(others)
	message, size := "member starts", n.cfg.Cluster.Size
	switch {
	case id.ClusterID == 0 && (n.cfg.Cluster.JoinOnly || id.JoinOnly || n.cfg.NeverVote || len(id.RejoinAt) > 0):
		message = "member starts; it searches for its cluster, and never forms a new one"
	case id.ClusterID == 0 && size > 1:
		message = fmt.Sprintf("member starts; it searches for its cluster, or for %d other members to form one", size-1)
	case id.ClusterID == 0 && size == 1:
		message = "member starts; it searches for its cluster, or forms one"
	case id.ClusterID == 0 && n.cfg.Rejoin:
		message = "member starts; it joins the cluster of the other members"
	case id.ClusterID == 0 && len(others) > 0:
		message = "member starts; it waits for all other members to form a cluster"
	case id.ClusterID == 0:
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

func (n *Node) lockDir() error {
	if err := datadir.CheckInterrupted(n.cfg.Hooks.Files, n.cfg.Dir); err != nil {
		return err
	}
	if err := n.cfg.Hooks.Files.MkdirAll(n.cfg.Dir); err != nil {
		return dirError("create the data directory", err)
	}
	lock, err := n.cfg.Hooks.Files.Lock(filepath.Join(n.cfg.Dir, "LOCK"))
	if errors.Is(err, vfs.ErrLocked) {
		return kv.Errorf(kv.FailedPrecondition, "the data directory is in use: %w; stop that member, or use another directory", err)
	}
	if err != nil {
		return dirError("lock the data directory", err)
	}
	n.onClose("lock", lock.Close)
	if _, err := datadir.FinishReplace(n.cfg.Hooks.Files, n.cfg.Dir); err != nil {
		return fmt.Errorf("finish an interrupted restore or recovery of the data directory: %w", err)
	}
	if err := datadir.FinishRecovery(n.cfg.Hooks.Files, n.cfg.Dir); err != nil {
		return fmt.Errorf("finish an interrupted recovery of the member: %w", err)
	}
	return nil
}

func dirError(action string, err error) error {
	next := ""
	switch {
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		next = "; give this process write permission, or use another directory"
	case errors.Is(err, syscall.ENOTDIR), errors.Is(err, fs.ErrExist):
		next = "; a file has this name: use another directory"
	case errors.Is(err, syscall.EMFILE), errors.Is(err, syscall.ENFILE):
		next = "; no file descriptor is free: increase the limit of open files (ulimit -n)"
	case vfs.IsNoSpace(err):
		next = "; the disk is full: free disk space, or use a directory on another disk"
	}
	return fmt.Errorf("%s: %w%s", action, err, next)
}

func (n *Node) maxCommandBytes() int {
	const overhead = 1 << 20
	return int(n.cfg.Limits.RequestBytes) + overhead
}

func (n *Node) corruptionError(err error) error {
	if !replica.IsDamage(err) {
		return err
	}
	return n.dataLossError(fmt.Errorf("%w; no file was changed", err))
}

func (n *Node) dataLossError(err error) error {
	if n.cfg.OperatorManaged && len(n.cfg.Peers) > 1 {
		return kv.Errorf(kv.DataLoss, "%w; remove this member from its cluster, add it again, and start it with an empty data directory",
			&damageError{err})
	}
	if n.cfg.hasPeers() {
		return kv.Errorf(kv.DataLoss, "%w; start this member with --rejoin (option Rejoin): "+
			"it renames its data directory and copies the data from the other members", &damageError{err})
	}
	return withCause(ErrNoPeers, kv.Errorf(kv.DataLoss, "%w; restore a backup; "+
		"if the cluster has other members, start this member with --peers and --rejoin, so that it copies the data from them", err))
}

func (n *Node) runReplica(ctx context.Context) error {
	err := n.replica.Run(ctx)
	if errors.Is(err, replica.ErrLostEntries) {
		// Only this leader can show the loss, so the member saves it before anything else.
		saveErr := n.updateMemberFile(func(f *memberfile.File) { f.LogLost = true })
		err = n.dataLossError(fmt.Errorf("%w: the disk has lost data that it had reported as synced, or the data directory is an old copy", err))
		if n.announceFailure(ctx, err) {
			err = n.recordCopy(n.savedMemberFile())
		}
		return errors.Join(err, saveErr)
	}
	if err != nil {
		n.announceFailure(ctx, err)
	}
	return err
}

// newTransport returns a transport. It can make calls before its method Run is called.
func (n *Node) newTransport(id memberfile.File, l net.Listener, h *peerHandler) *transport.Transport {
	const overhead = 8 << 20
	unit := peercall.Unit(n.cfg.ElectionTimeout)
	return transport.New(transport.Config{
		ID: id.ID, Cluster: id.ClusterID, Scope: string(n.cfg.release), Listener: l, Handler: h, Logger: n.log,
		RoundTrip: func(peer uint64, took time.Duration) {
			n.counters.RoundTrips.Add(peer, took)
			n.events.Peer(observe.RoundTrip, peer, took)
		},
		PeerTimeout: 3 * unit, HandshakeTimeout: 5 * unit, CallTimeout: 5 * unit, StreamTimeout: 10 * unit,
		Dial: n.dialPeer, MaxMessage: n.maxCommandBytes() + overhead,
	})
}

func (n *Node) startTransport(id memberfile.File, h *peerHandler) error {
	l, err := n.peerListener()
	if err != nil {
		return err
	}
	n.transport = n.newTransport(id, n.peerTLS.Listener(l), h)
	ctx, cancel := context.WithCancel(context.Background())
	n.stopTransport = cancel
	ended := make(chan error, 1)
	go func() { ended <- n.transport.Run(ctx) }()
	n.onClose("transport", func() error {
		cancel()
		if err := <-ended; err != nil && !errors.Is(err, context.Canceled) {
			return err
		}
		return nil
	})
	if n.cfg.Cluster.Name != "" {
		if err := n.startDiscovery(id, l.Addr(), h); err != nil {
			return err
		}
	}
	if n.cfg.Cluster.SecretFile != "" {
		n.background("secret file", n.watchSecretFile)
	}
	return nil
}
