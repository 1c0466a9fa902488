package etcdapi

import (
	"bufio"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"os"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/internal/backup/migrate/etcdfile"
	"github.com/concord-kv/concord/kv"
)

// backupFormat selects Concord's backup format. It is a value for the field Format of a snapshot
// request.
const backupFormat = 1

// The server streams Concord backups and etcd snapshots in chunks of these sizes, in bytes.
const (
	backupChunk   = 256 << 10
	snapshotChunk = 32 << 10
)

// Snapshot streams the state of this member as an etcd database file, followed by its
// SHA-256, as etcd does. On request, it streams a backup in Concord's format instead.
func (s *maintenanceServer) Snapshot(r *pb.SnapshotRequest, stream pb.Maintenance_SnapshotServer) error {
	x, err := fieldsOf[extension.SnapshotRequest](r)
	if err != nil {
		return err
	}
	if x.GetWanted() && x.Format == backupFormat {
		return s.backup(stream)
	}
	if s.caps.Image == nil {
		return rpctypes.ErrGRPCNotCapable
	}
	// Do a test read, because a member whose data may be wrong rejects reads and must not send a
	// snapshot either. A permission error from this read is ignored.
	_, err = s.store.atOnce().Range(stream.Context(), kv.Range{Key: []byte{0}, CountOnly: true, Level: kv.Eventual})
	if kv.CodeOf(err) == kv.Unavailable || errors.Is(err, kv.ErrCorrupt) {
		return toStatus(err)
	}
	if st := s.cluster.Status(); st.Leader == 0 && st.Logged > st.Applied {
		return toStatus(kv.Errorf(kv.FailedPrecondition, "the snapshot could lack acknowledged changes: "+
			"this member has no leader, and it has not applied %d log entries that may be committed; "+
			"retry when the cluster has a majority, or stop the member and run 'concord cluster recover'", st.Logged-st.Applied))
	}
	f, err := s.etcdFile(stream.Context())
	if err != nil {
		return toStatus(err)
	}
	defer f.Close() // also deletes the file
	return toStatus(sendFile(stream, f))
}

func (s *maintenanceServer) backup(stream pb.Maintenance_SnapshotServer) error {
	if s.caps.Backup == nil {
		return rpctypes.ErrGRPCNotCapable
	}
	w := bufio.NewWriterSize(blobWriter{stream}, backupChunk)
	if err := s.caps.Backup(stream.Context(), w); err != nil {
		return toStatus(err)
	}
	return toStatus(w.Flush())
}

// etcdFile writes the state of this member to a temporary etcd database file. Concurrent calls run
// one at a time.
func (s *maintenanceServer) etcdFile(ctx context.Context) (*os.File, error) {
	select {
	case s.writingFile <- struct{}{}:
		defer func() { <-s.writingFile }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	img := s.caps.Image()
	defer img.Close()
	for i := range img.Members {
		m := &img.Members[i]
		m.PeerAddrs = fromAddrs(m.PeerAddrs, s.opts.PeerScheme)
		m.ClientAddrs = fromAddrs(m.ClientAddrs, s.opts.ClientScheme)
	}
	return etcdfile.Write(&img, etcdfile.Options{Version: Version})
}

// sendFile sends f and then its SHA-256. The messages have the same size as etcd's.
func sendFile(stream pb.Maintenance_SnapshotServer, f *os.File) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	sum, buf := sha256.New(), make([]byte, snapshotChunk)
	resp := &pb.SnapshotResponse{Version: minorVersion()}
	for left := info.Size(); left > 0; {
		n, err := io.ReadFull(f, buf[:min(left, snapshotChunk)])
		if err != nil {
			return err
		}
		left -= int64(n)
		sum.Write(buf[:n])
		resp.Blob, resp.RemainingBytes = buf[:n], uint64(left)
		if err := stream.Send(resp); err != nil {
			return err
		}
	}
	resp.Blob = sum.Sum(nil)
	return stream.Send(resp)
}

type blobWriter struct{ stream pb.Maintenance_SnapshotServer }

func (w blobWriter) Write(b []byte) (int, error) {
	if err := w.stream.Send(&pb.SnapshotResponse{Blob: b}); err != nil {
		return 0, err
	}
	return len(b), nil
}
