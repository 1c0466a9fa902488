package etcdapi

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/concord-kv/concord/internal/backup/migrate/etcdfile"
	"github.com/concord-kv/concord/kv"
)

// HashKV returns etcd's hash of the history up to a revision; see [etcdfile.Hash].
// After a migration from etcd, an operator can compare the hashes of both clusters. The
// hash is equal on all members with the same revision and compacted revision.
func (s *maintenanceServer) HashKV(_ context.Context, r *pb.HashKVRequest) (*pb.HashKVResponse, error) {
	if s.caps.Image == nil {
		return nil, rpctypes.ErrGRPCNotCapable
	}
	img := s.caps.Image()
	defer img.Close()
	rev := kv.Revision(r.Revision)
	if rev == 0 {
		rev = img.Revision
	}
	switch {
	case rev < img.Compacted, rev < 0:
		return nil, rpctypes.ErrGRPCCompacted
	case rev > img.Revision:
		return nil, rpctypes.ErrGRPCFutureRev
	}
	sum, err := etcdfile.Hash(&img, rev)
	if err != nil {
		return nil, toStatus(err)
	}
	compacted := int64(img.Compacted)
	if compacted == 0 {
		compacted = -1 // never compacted, as in etcd
	}
	return &pb.HashKVResponse{
		Header: s.header(img.Header, false),
		Hash:   sum, HashRevision: int64(rev), CompactRevision: compacted,
	}, nil
}
