package member

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"time"

	"github.com/concord-kv/concord/internal/cluster/bootstrap"
	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/start"
	"github.com/concord-kv/concord/kv"
)

// bootstrapCluster forms a new cluster together with other processes, or joins the cluster if it
// exists already. It can be interrupted at any point and repeated.
func (n *Node) bootstrapCluster(ctx context.Context, id memberfile.File, h *peerHandler) (memberfile.File, error) {
	store := &bootstrapStore{node: n, file: id}
	b, err := n.newBootstrapper(store, h)
	if err != nil {
		return id, err
	}
	if n.joinsDirectly(id) {
		return n.join(ctx, id, h)
	}
	b.AddAddrs(id.RejoinAt...)
	cluster, err := b.Run(ctx)
	if exists, ok := errors.AsType[*bootstrap.ClusterExistsError](err); ok {
		if n.cfg.OperatorManaged {
			return id, err // Open continues with JoinExisting
		}
		n.log.Info("the cluster exists already; joining it", "cluster", kv.ClusterID(exists.Cluster))
		return n.join(ctx, id, h, exists.Addrs...)
	}
	if err != nil {
		return id, err
	}
	id = store.file // includes the bootstrap record
	if err := n.writeInitialState(cluster); err != nil {
		return id, fmt.Errorf("write the initial state: %w", err)
	}
	id.ClusterID = cluster.Cluster
	if err := memberfile.Save(n.cfg.Hooks.Files, n.cfg.Dir, id); err != nil {
		return id, err
	}
	if n.transport != nil {
		n.transport.SetCluster(id.ClusterID)
	}
	n.discovery.setCluster(id.ClusterID)
	n.log.Info("cluster formed", "cluster", kv.ClusterID(id.ClusterID), "members", len(cluster.Members))
	return id, nil
}

// joinsDirectly reports whether this member joins an existing cluster without running the bootstrap
// protocol. Whether it may form a new cluster is decided separately, in newBootstrapper.
func (n *Node) joinsDirectly(id memberfile.File) bool {
	// A former member of a named cluster must run the bootstrap protocol, to tell new processes
	// that the cluster exists. If nobody told them during an outage, they could form an empty
	// cluster with the same name.
	wasInNamedCluster := id.JoinOnly && n.cfg.Cluster.Name != ""
	if wasInNamedCluster {
		return false
	}
	rejoins := n.cfg.Rejoin || len(id.RejoinAt) > 0
	onlyJoins := n.cfg.NeverVote || n.cfg.Cluster.JoinOnly || id.JoinOnly
	joinsListedPeers := onlyJoins && n.cfg.Peers != nil
	return rejoins || joinsListedPeers
}

// answerBootstraps makes this member answer "the cluster already exists" to processes that try to
// form it. The returned loop searches for other clusters with the same name.
func (n *Node) answerBootstraps(id memberfile.File, h *peerHandler) (loop func(context.Context) error, err error) {
	b, err := n.newBootstrapper(&bootstrapStore{node: n, file: id}, h)
	if err != nil {
		return nil, err
	}
	return b.WatchDuplicates, nil
}

// newBootstrapper creates a Bootstrapper from the bootstrap state on disk, and lets it answer other
// processes.
func (n *Node) newBootstrapper(store *bootstrapStore, h *peerHandler) (*bootstrap.Bootstrapper, error) {
	id := store.file
	record, err := loadRecord(id)
	if err != nil {
		return nil, err
	}
	// A process that joins directly must answer queries too. The others would otherwise take it for
	// a member that is loading its data, and wait for it.
	passive := id.ClusterID == 0 && n.joinsDirectly(id)
	switch {
	case passive:
		record = bootstrap.Record{ID: id.ID} // it would never complete an earlier proposal
	case id.ClusterID != 0 && record.Phase != bootstrap.Formed:
		record = bootstrap.MemberRecord(id.ClusterID, id.ID, id.Name)
	}
	set := bootstrap.Settings{
		ClusterName: n.cfg.Token, Name: n.cfg.Name, ClientAddrs: n.cfg.ClientAddrs, Keep: n.cfg.KeepData,
		JoinOnly: passive, WasMember: id.JoinOnly, Origin: start.Origin(id),
	}
	if n.contacts != nil {
		set.Lineage = n.contacts.Lineage()
	}
	set.History = n.cfg.History
	set.Level = cmp.Or(n.cfg.Hooks.InitialLevel, n.cfg.level())
	if g := &n.cfg.Cluster; g.Name != "" {
		set.ClusterName = g.Name
		set.Expect = g.Size
		set.Addrs = g.Advertise
		set.Search = g.ListenFirst
		set.JoinOnly = passive || g.JoinOnly || id.JoinOnly || n.cfg.NeverVote
	} else {
		set.Peers = map[string][]string{n.cfg.Name: nil}
		for name, addr := range n.cfg.Peers {
			set.Peers[name] = []string{addr}
		}
		if n.recognizesCallers() {
			set.Listen = listenUnits * peercall.Unit(n.cfg.ElectionTimeout)
		}
	}
	b, err := bootstrap.New(bootstrap.Config{
		Settings: set, Record: record, Client: bootstrapClient{Transport: n.transport}, Store: store, Logger: n.log,
		OnWaiting: n.cfg.OnWaiting, OnDuplicate: n.addConflict, Observations: n.discovery.observations,
		Passive: passive, Unit: peercall.Unit(n.cfg.ElectionTimeout), MayExist: n.whyClusterMayExist,
		OnClone: func(addrs []string) { n.expectListedClone(addrs, set.Origin != 0) },
		Leaderless: func() bool {
			serving := h.node.Load()
			return serving != nil && serving.replica.Status().Leaderless
		},
	})
	if err != nil {
		return nil, err
	}
	h.bootstrapper.Store(b)
	b.AddAddrs(n.discovery.addrs()...)
	return b, nil
}

// Times as multiples of [peercall.Unit].
const (
	// callerUnits is how long a rejected connection shows that its cluster runs.
	callerUnits = 8
	// listenUnits is how long a member with a list waits for such a connection. The members of a
	// cluster pause for at most 1.5 s between their attempts to reach a voter.
	listenUnits = 2
)

// recognizesCallers reports whether a connection to the peer port shows that this member's cluster
// exists. Only the keys from a secret prove that the caller has this cluster name. Other callers
// can belong to any cluster that once had this address.
func (n *Node) recognizesCallers() bool {
	usesSecret := n.keys != nil && n.cfg.PeerTLS.Server == nil
	return n.transport != nil && usesSecret && !n.cfg.OperatorManaged
}

// whyClusterMayExist returns why this member without data must not form a cluster yet, or "".
func (n *Node) whyClusterMayExist() string {
	if n.recognizesCallers() {
		c := n.transport.LastClusterCaller()
		if c != nil && time.Since(c.At) < callerUnits*peercall.Unit(n.cfg.ElectionTimeout) {
			return fmt.Sprintf("a member of cluster %v on %s connects to this address; "+
				"if that is another cluster, remove the address from its members, or use another secret", kv.ClusterID(c.Cluster), c.Host)
		}
	}
	return n.discovery.whyClusterMayExist()
}

// writeInitialState writes the first snapshot and the first log entries of a new cluster. All
// members write the same data. After a crash, the member can write the initial state again, as long
// as member.json does not contain the cluster ID.
func (n *Node) writeInitialState(p *bootstrap.Proposal) error {
	members := make([]kv.Member, len(p.Members))
	voters := make([]uint64, len(p.Members))
	for i, m := range p.Members {
		members[i] = kv.Member{ID: kv.MemberID(m.ID), Name: m.Name, PeerAddrs: m.PeerAddrs, ClientAddrs: m.ClientAddrs}
		if m.Placeholder {
			members[i].Name = "" // until the process of this member has started
		}
		voters[i] = m.ID
	}
	m := machine.New(machine.Options{})
	defer m.Close()
	m.SetInitialLevel(p.Level)
	if p.History {
		m.EnableHistory()
	}
	m.Bootstrap(kv.ClusterID(p.Cluster), members)
	meta, err := replica.BootstrapSnapshot(p.Cluster, voters)
	if err != nil {
		return err
	}
	_, meta.Hash = m.Hash()
	write, release := m.Snapshot()
	defer release()
	snaps, err := snapshot.Open(n.cfg.Hooks.Files, filepath.Join(n.cfg.Dir, "snap"), snapshot.Options{})
	if err != nil {
		return err
	}
	if len(snaps.List()) == 0 {
		if _, err := snaps.Create(meta, func(w io.Writer) error { return write(w) }); err != nil {
			return err
		}
	}
	log, err := n.openLog()
	if err != nil {
		return err
	}
	return errors.Join(log.Append(replica.BootstrapBatch()), log.Close())
}

type bootstrapClient struct{ *transport.Transport }

func (c bootstrapClient) Call(ctx context.Context, addr string, payload []byte) ([]byte, error) {
	response, err := c.Transport.Call(ctx, addr, append([]byte{callBootstrap}, payload...))
	if isStarting(err) {
		return nil, bootstrap.ErrStarting
	}
	return response, err
}

type bootstrapStore struct {
	node *Node
	file memberfile.File
}

func (s *bootstrapStore) SaveRecord(r bootstrap.Record) (err error) {
	if s.file.Bootstrap, err = json.Marshal(r); err != nil {
		return fmt.Errorf("encode the bootstrap record: %w", err)
	}
	return memberfile.Save(s.node.cfg.Hooks.Files, s.node.cfg.Dir, s.file)
}

func loadRecord(f memberfile.File) (bootstrap.Record, error) {
	r := bootstrap.Record{ID: f.ID}
	if len(f.Bootstrap) > 0 {
		if err := json.Unmarshal(f.Bootstrap, &r); err != nil {
			return r, kv.Errorf(kv.DataLoss, "decode the bootstrap record in %s: %w", memberfile.Name, err)
		}
	}
	if r.ID != f.ID {
		return r, kv.Errorf(kv.DataLoss, "%s contains the bootstrap record of member %x, but the data directory belongs to member %x: "+
			"restore the correct file, or restore a backup", memberfile.Name, r.ID, f.ID)
	}
	return r, nil
}
