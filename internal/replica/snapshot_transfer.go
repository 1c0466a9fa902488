package replica

import (
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/sys/attempts"
)

// sendSnapshot sends a snapshot to another member. It sets no time limit, because a large snapshot
// might then never arrive over a slow connection. Instead, the transport ends a transfer that makes
// no progress.
func (r *Replica) sendSnapshot(s core.SnapshotTransfer, failures *attempts.Reminder) {
	began := time.Now()
	err := errors.New("replica: no transport")
	if r.cfg.Transport != nil {
		err = r.cfg.Transport.SendStream(r.running.ctx, s.To, s.Header, func(w io.Writer) error {
			err := r.cfg.Snapshots.SendTo(s.Index, w)
			if err != nil {
				r.replaceLostSnapshot(s.Index)
			}
			return err
		})
	}
	switch {
	case err != nil && failures.IsDue():
		r.cfg.Logger.Warn("cannot send snapshot", "to", s.To, "index", s.Index, "error", err)
	case err == nil && failures.End():
		r.cfg.Logger.Info("sending a snapshot has succeeded again", "to", s.To, "index", s.Index)
	}
	if f := r.cfg.Observer.SnapshotSent; f != nil {
		f(s.To, s.Index, time.Since(began), err)
	}
	r.inbox.put(core.Input{Kind: core.InputSnapshotSent, Peer: s.To, OK: err == nil})
}

// replaceLostSnapshot requests a new snapshot if the one that a follower needs was discarded as
// damaged. This saves the follower from waiting for the next regular snapshot.
func (r *Replica) replaceLostSnapshot(index uint64) {
	list := r.cfg.Snapshots.List()
	isLost := len(list) == 0 || list[0].Index < index
	// Take no snapshot on a quarantined member, because its data may be wrong.
	if isLost && r.Fault() != FaultQuarantined {
		r.inbox.put(core.Input{Kind: core.InputTakeSnapshot})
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

// Receiving returns the progress of the snapshot that this member receives, in bytes. size is 0 if
// the total size is unknown. active is false if no snapshot is being received.
func (r *Replica) Receiving() (received, size int64, active bool) {
	in := r.receiving.Load()
	if in == nil {
		return 0, 0, false
	}
	return in.received.Load(), in.size, true
}

var errKeepsLostWrites = errors.New("replica: this member refuses snapshots, because it has committed entries that the leader lacks")

// ReceiveStream stores a snapshot from another member. When it returns nil, the
// snapshot is durable. Only one snapshot is received at a time.
func (r *Replica) ReceiveStream(from uint64, header []byte, body io.Reader) error {
	if r.state.Load().LostIndex != 0 {
		return errKeepsLostWrites
	}
	announced, fitting := core.ParseSnapshotHeader(header)
	if err := r.checkSnapshotSize(announced); err != nil {
		return err
	}
	if r.Paused() && !fitting { // snapshots that it does not install would fill its disk
		return errors.New("replica: this member lacks memory, and waits for a snapshot that fits")
	}
	in := &incomingSnapshot{body: body, size: announced.Size}
	claimed := r.receiving.CompareAndSwap(nil, in)
	if !claimed {
		return errors.New("replica: another snapshot is being received")
	}
	defer r.receiving.Store(nil)
	if r.snapshots.installing.Load() { // otherwise a member that cannot install snapshots would fill its disk with them
		return errors.New("replica: the previous snapshot is still being installed")
	}
	r.removeOldSnapshots(r.progress.applied.Load())
	if err := r.checkDiskSpace(in.size); err != nil {
		return err
	}
	if r.incompleteReceipts.IsDue() {
		r.cfg.Logger.Info("receiving a snapshot from the leader", "bytes", in.size)
	}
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
	r.incompleteReceipts.End()
	info.Memory = announced.Memory
	r.inbox.put(core.Input{Kind: core.InputSnapshotReceived, Peer: from, Payload: header, Snapshot: info})
	return nil
}

// checkDiskSpace rejects a snapshot that cannot fit. Each attempt would otherwise use the link, and
// fill the disk for other programs too.
func (r *Replica) checkDiskSpace(snapshotBytes int64) error {
	if r.cfg.DiskSpace == nil {
		return nil
	}
	size, free := r.cfg.DiskSpace()
	if size <= 0 || snapshotBytes <= free {
		return nil
	}
	return fmt.Errorf("replica: no space left on the disk: the snapshot needs %d MiB, but %d MiB are free", snapshotBytes>>20+1, free>>20)
}
