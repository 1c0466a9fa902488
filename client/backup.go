package client

import (
	"context"
	"errors"
	"fmt"
	"io"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/kv"
)

// backupFormat requests Concord's backup format instead of etcd's; see api/extensions.md.
const backupFormat = 1

// Backup requests a backup from the member at the current endpoint, and writes it to w. If that
// member fails before it has sent any data, Backup tries the next endpoint. The member continues to
// serve requests. If Backup returns an error, the written data is not a complete backup.
// [Config.Timeout] does not apply. If the server is etcd, Backup returns [kv.ErrUnsupported].
func (c *Client) Backup(ctx context.Context, w io.Writer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// This request selects an endpoint that responds.
	if _, err := call(ctx, c, readOnly, c.fetchServerKind); err != nil {
		return err
	}
	if serverKind(c.server.Load()) != concordServer {
		return kv.Errorf(kv.Unsupported, "the server is etcd, which has no Concord backups; create a snapshot with etcdctl: %w",
			kv.ErrUnsupported)
	}
	var err error
	for e := range c.round(ctx) {
		var started bool
		started, err = copyBackup(ctx, e, w)
		if err == nil || started { // a second backup must not be appended to a part of the first one
			break
		}
		if ctx.Err() != nil || !resumable(err) {
			break
		}
	}
	return err
}

// copyBackup streams a backup from e to w. If started is true, w has received data, so the caller
// must not retry.
func copyBackup(ctx context.Context, e *endpoint, w io.Writer) (started bool, _ error) {
	req := new(pb.SnapshotRequest)
	extension.Set(req, &extension.SnapshotRequest{Wanted: true, Format: backupFormat})
	stream, err := pb.NewMaintenanceClient(e.conn.Load()).Snapshot(ctx, req)
	if err != nil {
		return false, fromStatus(err)
	}
	for {
		part, err := stream.Recv()
		switch {
		case started && errors.Is(err, io.EOF):
			return true, nil
		case err != nil:
			return started, fromStatus(err)
		}
		if _, err := w.Write(part.Blob); err != nil {
			return true, fmt.Errorf("write backup: %w", err)
		}
		started = true
	}
}
