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

// Backup writes a backup of the current member to w. The member continues to serve requests.
// If Backup returns an error, the written data is not a complete backup. [Config.Timeout]
// does not apply. If the server is etcd, Backup returns [kv.ErrUnsupported].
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
	req := new(pb.SnapshotRequest)
	extension.Set(req, &extension.SnapshotRequest{Wanted: true, Format: backupFormat})
	e := c.current.Load()
	stream, err := pb.NewMaintenanceClient(e.conn.Load()).Snapshot(ctx, req)
	if err != nil {
		return fromStatus(err)
	}
	for started := false; ; started = true {
		part, err := stream.Recv()
		switch {
		case started && errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return fromStatus(err)
		}
		if _, err := w.Write(part.Blob); err != nil {
			return fmt.Errorf("write backup: %w", err)
		}
	}
}
