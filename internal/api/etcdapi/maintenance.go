package etcdapi

import (
	"context"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

type maintenanceServer struct {
	*API
	// writingFile is a semaphore that allows only one etcd database file to be written at a time.
	// Writing a file needs several times the memory of the largest value.
	writingFile chan struct{}
	pb.UnimplementedMaintenanceServer
}

// Status returns the status of this member.
func (s *maintenanceServer) Status(ctx context.Context, r *pb.StatusRequest) (*pb.StatusResponse, error) {
	x, err := fieldsOf[extension.Request](r)
	if err != nil {
		return nil, err
	}
	st := s.cluster.Status()
	inUse := gate.StoreSize(&st)
	// If the client does not want Concord's extensions, clamp DbSizeInUse to the range from 1 to
	// DbSize. etcd never reports 0, and etcdctl computes DbSize - DbSizeInUse.
	if !x.GetWanted() {
		inUse = min(max(inUse, 1), st.MemoryBytes)
	}
	resp := &pb.StatusResponse{
		Header:           s.header(kv.Header{Revision: st.Revision, Time: st.Time}, x.GetWanted()),
		Version:          Version,
		StorageVersion:   minorVersion(),
		Leader:           uint64(st.Leader),
		RaftIndex:        uint64(st.Committed),
		RaftAppliedIndex: uint64(st.Applied),
		RaftTerm:         uint64(st.Term),
		DbSize:           st.MemoryBytes,
		DbSizeInUse:      inUse,
		DbSizeQuota:      s.gate.Config().Quota,
		IsLearner:        st.Role == kv.LearnerRole,
		DowngradeInfo:    s.downgradeInfo(),
	}
	if st.Leader == 0 {
		resp.Errors = append(resp.Errors, "etcdserver: no leader") // etcd's text
	}
	resp.Errors = append(resp.Errors, s.alarmTexts()...)
	if x.GetWanted() {
		if !wire.MayReadHash(ctx, &s.caps) {
			st.Hash = 0
		}
		extension.Set(resp, statusFields(&st))
	}
	return resp, nil
}

// minorVersion returns [Version] with the patch number 0. etcd reports this form as
// cluster version and storage version.
func minorVersion() string { return Version[:strings.LastIndexByte(Version, '.')] + ".0" }

func statusFields(st *kv.Status) *extension.StatusResponse {
	return &extension.StatusResponse{
		ConcordVersion: st.Version, Role: uint64(st.Role), CompactRevision: uint64(st.CompactRevision),
		Hash: st.Hash, Keys: uint64(st.Keys),
	}
}

// Defragment changes nothing, because Concord releases free space continuously.
func (s *maintenanceServer) Defragment(context.Context, *pb.DefragmentRequest) (*pb.DefragmentResponse, error) {
	s.opts.Logger.Info("ignored a defragmentation request: free space is released continuously")
	return &pb.DefragmentResponse{}, nil
}

// Hash returns the state hash reduced to 32 bits. It is equal on all members at the
// same applied index.
func (s *maintenanceServer) Hash(context.Context, *pb.HashRequest) (*pb.HashResponse, error) {
	st := s.cluster.Status()
	h := kv.Header{Revision: st.Revision, Time: st.Time}
	return &pb.HashResponse{Header: s.header(h, false), Hash: uint32(st.Hash ^ st.Hash>>32)}, nil
}

// MoveLeader transfers leadership to a voter. Only the leader accepts the request.
// Concord's clients can send the target 0 to let the leader choose the voter.
func (s *maintenanceServer) MoveLeader(ctx context.Context, r *pb.MoveLeaderRequest) (*pb.MoveLeaderResponse, error) {
	x, err := fieldsOf[extension.Request](r)
	if err != nil {
		return nil, err
	}
	if s.cluster.Status().Role != kv.LeaderRole {
		return nil, rpctypes.ErrGRPCNotLeader
	}
	if x.GetWanted() && r.TargetID == 0 {
		return &pb.MoveLeaderResponse{}, toStatus(s.cluster.MoveLeader(ctx, 0))
	}
	members, err := s.cluster.Members(ctx)
	if err != nil {
		return nil, toStatus(err)
	}
	for i := range members {
		if m := &members[i]; uint64(m.ID) == r.TargetID && !m.Learner {
			if err := s.cluster.MoveLeader(ctx, m.ID); err != nil {
				return nil, toStatus(err)
			}
			return &pb.MoveLeaderResponse{}, nil
		}
	}
	return nil, rpctypes.ErrGRPCBadLeaderTransferee
}
