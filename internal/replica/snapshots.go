package replica

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

func restore(cfg Config, index uint64) error {
	rd, err := cfg.Snapshots.Open(index)
	if err != nil {
		return err
	}
	err = cfg.Machine.Restore(rd)
	if err != nil {
		// The machine need not wrap the error of the reader, whose type tells a damaged file from other failures.
		_, readErr := io.Copy(io.Discard, rd)
		err = cmp.Or(readErr, err)
	}
	return errors.Join(err, rd.Close())
}

func snapshotInfo(m SnapshotMeta) (SnapshotInfo, error) {
	conf := &raftpb.ConfState{}
	err := proto.Unmarshal(m.ConfState, conf)
	if err == nil {
		err = checkConfState(conf)
	}
	if err != nil {
		return SnapshotInfo{}, fmt.Errorf("replica: invalid configuration in snapshot %d: %w", m.Index, err)
	}
	return SnapshotInfo{Index: m.Index, Term: m.Term, ConfState: conf, Time: m.Time, Size: m.Size}, nil
}

type snapshotRequests struct {
	installing atomic.Bool // see Core.isInstalling

	mu      sync.Mutex
	waiters []*waiter // for the next snapshot
	err     error     // after close
}

func (s *snapshotRequests) take() []*waiter {
	s.mu.Lock()
	defer s.mu.Unlock()
	waiters := s.waiters
	s.waiters = nil
	return waiters
}

func (s *snapshotRequests) close(err error) {
	s.mu.Lock()
	s.err = err
	s.mu.Unlock()
	for _, w := range s.take() {
		w.respond(nil, err)
	}
}

// Snapshot takes a snapshot, or returns the newest one if it contains all applied
// entries. When it returns, the snapshot is durable and verified.
func (r *Replica) Snapshot(ctx context.Context) (SnapshotMeta, error) {
	if r.progress.applied.Load() == 0 { // the snapshot would have no voters, and no start could load it
		return SnapshotMeta{}, errors.New("replica: no snapshot is possible before the member has received the data of its cluster")
	}
	w := newWaiter(&r.proposals.waiters)
	r.snapshots.mu.Lock()
	err := r.snapshots.err
	if err == nil {
		r.snapshots.waiters = append(r.snapshots.waiters, w)
	}
	r.snapshots.mu.Unlock()
	if err != nil {
		w.free()
		return SnapshotMeta{}, err
	}
	r.inbox.put(Input{Kind: InputTakeSnapshot})
	v, err := w.wait(ctx)
	m, _ := v.(SnapshotMeta)
	return m, err
}

func (r *Replica) takeSnapshot(conf *raftpb.ConfState) {
	info := r.applier.Snapshot()
	info.ConfState = conf
	info.Memory = r.cfg.StateBytes()
	waiters := r.snapshots.take()
	if list := r.cfg.Snapshots.List(); len(list) > 0 && list[0].Index == info.Index {
		r.inbox.put(Input{Kind: InputSnapshotCreated})
		r.inbox.put(Input{Kind: InputSnapshotMeasured, Snapshot: info})
		for _, w := range waiters {
			w.respond(list[0], nil)
		}
		return
	}
	_, hash := r.cfg.Machine.Hash()
	write, release := r.cfg.Machine.Snapshot()
	r.spawn("take snapshot", func() error {
		defer release()
		began := time.Now()
		m, oldest, err := r.createSnapshot(info, hash, write)
		if err == nil {
			info.Size = m.Size
		} else {
			r.cfg.Logger.Error("cannot take snapshot", "index", info.Index, "error", err)
			info = SnapshotInfo{}
		}
		if f := r.cfg.Observer.SnapshotTaken; f != nil {
			f(m, time.Since(began), err)
		}
		r.inbox.put(Input{Kind: InputSnapshotCreated, Snapshot: info, Index: oldest})
		if err != nil {
			r.inbox.put(Input{Kind: InputSnapshotFailed})
		}
		for _, w := range waiters {
			w.respond(m, err)
		}
		return nil
	})
}

// createSnapshot stores a snapshot and removes old ones. It returns the index of the
// oldest remaining snapshot.
func (r *Replica) createSnapshot(info SnapshotInfo, hash uint64, write func(io.Writer) error) (m SnapshotMeta, oldest uint64, err error) {
	conf, err := proto.Marshal(info.ConfState)
	if err != nil {
		return m, 0, err
	}
	r.removeOldSnapshots(info.Index)
	m = SnapshotMeta{Index: info.Index, Term: info.Term, ConfState: conf, Cluster: r.cfg.Cluster, Time: info.Time, Hash: hash}
	m, err = r.cfg.Snapshots.Create(m, func(w io.Writer) error { return write(stoppableWriter{w, r.running.ctx}) })
	if err != nil {
		return m, 0, err
	}
	list := r.cfg.Snapshots.List()
	return m, list[len(list)-1].Index, nil
}

// removeOldSnapshots removes the snapshots up to index, except the newest of them. It is called
// before a new snapshot is written, so that the disk never contains more than two snapshots.
func (r *Replica) removeOldSnapshots(index uint64) {
	if err := r.removeOldFiles(index); err != nil {
		r.cfg.Logger.Warn("cannot remove old snapshots", "error", err)
	}
}

// removeOldFiles removes the snapshots up to index except the newest of them, and the log that only they need. The next
// snapshot may not fit on the disk beside that log.
func (r *Replica) removeOldFiles(index uint64) error {
	if err := RemoveOldSnapshots(r.cfg.Snapshots, index, 1); err != nil {
		return err
	}
	if left := r.snapshotsUpTo(index); len(left) > 0 {
		r.inbox.put(Input{Kind: InputSnapshotsRemoved, Index: left[len(left)-1].Index})
	}
	return nil
}

func (r *Replica) snapshotsUpTo(index uint64) []SnapshotMeta {
	return slices.DeleteFunc(r.cfg.Snapshots.List(), func(m SnapshotMeta) bool { return m.Index > index })
}

// RemoveOldSnapshots retains only the newest n of the snapshots up to index. It also
// retains all snapshots after index, which were received and are not installed yet.
func RemoveOldSnapshots(s interface {
	List() []SnapshotMeta
	Retain(n int) error
}, index uint64, n int) error {
	newer := slices.IndexFunc(s.List(), func(o SnapshotMeta) bool { return o.Index <= index })
	if newer < 0 {
		return nil
	}
	return s.Retain(newer + n)
}

// FreeDiskSpace removes all snapshots except the newest one, and the log entries that only
// the older snapshots need. If there is only one snapshot, it first takes a new one.
func (r *Replica) FreeDiskSpace(ctx context.Context) error {
	index := r.progress.applied.Load()
	if index == 0 {
		return nil // the member has no data yet
	}
	if len(r.snapshotsUpTo(index)) < 2 {
		m, err := r.Snapshot(ctx)
		if err != nil {
			return err
		}
		index = m.Index
	}
	return r.removeOldFiles(index)
}

type stoppableWriter struct {
	w   io.Writer
	ctx context.Context
}

func (s stoppableWriter) Write(p []byte) (int, error) {
	if err := s.ctx.Err(); err != nil {
		return 0, err
	}
	return s.w.Write(p)
}

// sendSnapshot has no time limit, which some snapshot would exceed. The transport ends a transfer that makes no progress.
func (r *Replica) sendSnapshot(s SnapshotTransfer) {
	began, err := time.Now(), errors.New("replica: no transport")
	if r.cfg.Transport != nil {
		err = r.cfg.Transport.SendStream(r.running.ctx, s.To, s.Header, func(w io.Writer) error {
			err := r.cfg.Snapshots.SendTo(s.Index, w)
			if err != nil {
				r.replaceLostSnapshot(s.Index)
			}
			return err
		})
	}
	if err != nil {
		r.cfg.Logger.Warn("cannot send snapshot", "to", s.To, "index", s.Index, "error", err)
	}
	if f := r.cfg.Observer.SnapshotSent; f != nil {
		f(s.To, s.Index, time.Since(began), err)
	}
	r.inbox.put(Input{Kind: InputSnapshotSent, Peer: s.To, OK: err == nil})
}

// replaceLostSnapshot takes a new snapshot if the one at index was the newest, and is damaged. The follower would
// otherwise wait for the next regular one. The memory of a quarantined member must not replace a file.
func (r *Replica) replaceLostSnapshot(index uint64) {
	list := r.cfg.Snapshots.List()
	isLost := len(list) == 0 || list[0].Index < index
	if isLost && r.Fault() != FaultQuarantined {
		r.inbox.put(Input{Kind: InputTakeSnapshot})
	}
}

// incomingSnapshot counts the received bytes of a snapshot.
type incomingSnapshot struct {
	body     io.Reader
	size     int64
	received atomic.Int64
}

func (s *incomingSnapshot) Read(b []byte) (int, error) {
	n, err := s.body.Read(b)
	s.received.Add(int64(n))
	return n, err
}

// encodeSizes returns the context of a snapshot message: Size and Memory as unsigned varints.
func encodeSizes(s SnapshotInfo) []byte {
	b := binary.AppendUvarint(nil, uint64(s.Size))
	return binary.AppendUvarint(b, uint64(s.Memory))
}

// announcedSizes returns the fields Size and Memory from the header of a snapshot. Older programs send neither.
func announcedSizes(header []byte) SnapshotInfo {
	m := &raftpb.Message{}
	if e, err := parseEnvelope(header); err != nil || proto.Unmarshal(e.variable, m) != nil {
		return SnapshotInfo{}
	}
	size, n := binary.Uvarint(m.GetContext())
	if n <= 0 {
		return SnapshotInfo{}
	}
	memory, _ := binary.Uvarint(m.GetContext()[n:])
	return SnapshotInfo{Size: max(0, int64(size)), Memory: max(0, int64(memory))}
}

// Receiving returns the progress of the snapshot that this member receives, in bytes. size is 0 if it is unknown.
func (r *Replica) Receiving() (received, size int64, active bool) {
	in := r.receiving.Load()
	if in == nil {
		return 0, 0, false
	}
	return in.received.Load(), in.size, true
}

// ReceiveStream stores a snapshot from another member. When it returns nil, the
// snapshot is durable. Only one snapshot is received at a time.
func (r *Replica) ReceiveStream(from uint64, header []byte, body io.Reader) error {
	announced := announcedSizes(header)
	if err := r.checkSnapshotSize(announced); err != nil {
		return err
	}
	in := &incomingSnapshot{body: body, size: announced.Size}
	if !r.receiving.CompareAndSwap(nil, in) {
		return errors.New("replica: another snapshot is being received")
	}
	defer r.receiving.Store(nil)
	if r.snapshots.installing.Load() { // a member that cannot install snapshots would fill its disk with them
		return errors.New("replica: the previous snapshot is still being installed")
	}
	r.cfg.Logger.Info("receiving a snapshot from the leader", "bytes", in.size)
	r.removeOldSnapshots(r.progress.applied.Load())
	m, err := r.cfg.Snapshots.Receive(in)
	if err == nil { // the sender expects that the stream is read to its end
		_, err = io.Copy(io.Discard, body)
	}
	if err != nil {
		return err
	}
	if m.Cluster != r.cfg.Cluster {
		return fmt.Errorf("replica: received a snapshot of cluster %x, but this is cluster %x", m.Cluster, r.cfg.Cluster)
	}
	info, err := snapshotInfo(m)
	if err != nil {
		return err
	}
	info.Memory = announced.Memory
	r.inbox.put(Input{Kind: InputSnapshotReceived, Peer: from, Payload: header, Snapshot: info})
	return nil
}
