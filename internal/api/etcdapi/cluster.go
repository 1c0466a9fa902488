package etcdapi

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/concord-kv/concord/kv"
)

type clusterServer struct {
	*API
	pb.UnsafeClusterServer
}

func (s *clusterServer) MemberAdd(ctx context.Context, r *pb.MemberAddRequest) (*pb.MemberAddResponse, error) {
	addrs, err := toAddrs(r.PeerURLs)
	if err != nil {
		return nil, err
	}
	// Read the member list before adding the member. If the new member is the second voter, the
	// cluster has no quorum until that voter starts, so a later read could not succeed.
	all, err := s.members(ctx)
	if err != nil {
		return nil, err
	}
	if err := s.checkAdd(ctx, all, r.IsLearner); err != nil {
		return nil, err
	}
	m, err := s.cluster.AddMember(ctx, kv.Member{PeerAddrs: addrs, Learner: r.IsLearner})
	if err != nil {
		return nil, memberStatus(err)
	}
	at, _ := slices.BinarySearchFunc(all, uint64(m.ID), func(m *pb.Member, id uint64) int { return cmp.Compare(m.ID, id) })
	all = slices.Insert(all, at, s.fromMember(&m))
	return &pb.MemberAddResponse{Header: s.memberHeader(), Member: s.fromMember(&m), Members: all}, nil
}

// MemberRemove reads the member list before the removal. Afterwards, this member may have left the
// cluster, or the cluster may have no leader.
func (s *clusterServer) MemberRemove(ctx context.Context, r *pb.MemberRemoveRequest) (*pb.MemberRemoveResponse, error) {
	all, err := s.members(ctx)
	if err != nil {
		return nil, err
	}
	at := slices.IndexFunc(all, func(m *pb.Member) bool { return m.ID == r.ID })
	if at < 0 {
		return nil, rpctypes.ErrGRPCMemberNotFound // also if another membership change is in progress
	}
	if err := s.checkRemove(ctx, r.ID); err != nil {
		return nil, err
	}
	if err := s.cluster.RemoveMember(ctx, kv.MemberID(r.ID)); err != nil {
		return nil, toStatus(err)
	}
	return &pb.MemberRemoveResponse{Header: s.memberHeader(), Members: slices.Delete(all, at, at+1)}, nil
}

// MemberUpdate replaces the peer URLs of a member.
func (s *clusterServer) MemberUpdate(ctx context.Context, r *pb.MemberUpdateRequest) (*pb.MemberUpdateResponse, error) {
	m, err := s.member(ctx, kv.MemberID(r.ID))
	if err != nil {
		return nil, err
	}
	if m.PeerAddrs, err = toAddrs(r.PeerURLs); err != nil {
		return nil, err
	}
	if err := s.cluster.UpdateMember(ctx, m); err != nil {
		return nil, memberStatus(err)
	}
	all, err := s.members(ctx)
	if err != nil {
		return nil, err
	}
	return &pb.MemberUpdateResponse{Header: s.memberHeader(), Members: all}, nil
}

// MemberPromote promotes a learner to a voter.
func (s *clusterServer) MemberPromote(ctx context.Context, r *pb.MemberPromoteRequest) (*pb.MemberPromoteResponse, error) {
	if _, err := s.member(ctx, kv.MemberID(r.ID)); err != nil {
		return nil, err
	}
	if err := s.checkPromote(ctx, r.ID); err != nil {
		return nil, err
	}
	if err := s.cluster.PromoteMember(ctx, kv.MemberID(r.ID)); err != nil {
		return nil, toStatus(err)
	}
	all, err := s.members(ctx)
	if err != nil {
		return nil, err
	}
	return &pb.MemberPromoteResponse{Header: s.memberHeader(), Members: all}, nil
}

// MemberList returns the members. Without the field linearizable, it needs no quorum and
// returns the members that this member knows.
func (s *clusterServer) MemberList(ctx context.Context, r *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	if !r.Linearizable && s.caps.ClusterAdmin != nil {
		for view := range s.caps.ClusterAdmin.Follow(ctx) {
			return &pb.MemberListResponse{Header: s.memberHeader(), Members: s.fromMembers(view.Members)}, nil
		}
	}
	all, err := s.members(ctx)
	if err != nil {
		return nil, err
	}
	return &pb.MemberListResponse{Header: s.memberHeader(), Members: all}, nil
}

// memberHeader returns a header without a revision, as in etcd's responses
// about members.
func (s *clusterServer) memberHeader() *pb.ResponseHeader { return s.header(kv.Header{}, false) }

// readMembers returns the members after a linearizable read.
func (a *API) readMembers(ctx context.Context, kind callKind) ([]kv.Member, error) {
	return withLeader(ctx, a, policyByHeaders(ctx, likeEtcd), kind, a.cluster.Members)
}

func (s *clusterServer) member(ctx context.Context, id kv.MemberID) (kv.Member, error) {
	all, err := s.readMembers(ctx, readCall)
	if err != nil {
		return kv.Member{}, toStatus(err)
	}
	for i := range all {
		if all[i].ID == id {
			return all[i], nil
		}
	}
	return kv.Member{}, rpctypes.ErrGRPCMemberNotFound
}

func (s *clusterServer) members(ctx context.Context) ([]*pb.Member, error) {
	all, err := s.readMembers(ctx, readCall)
	if err != nil {
		return nil, toStatus(err)
	}
	return s.fromMembers(all), nil
}

func (s *clusterServer) fromMembers(all []kv.Member) []*pb.Member {
	out := make([]*pb.Member, len(all))
	for i := range all {
		out[i] = s.fromMember(&all[i])
	}
	return out
}

func (s *clusterServer) fromMember(m *kv.Member) *pb.Member {
	return &pb.Member{
		ID: uint64(m.ID), Name: m.Name, IsLearner: m.Learner,
		PeerURLs:   fromAddrs(m.PeerAddrs, s.opts.PeerScheme),
		ClientURLs: fromAddrs(m.ClientAddrs, s.opts.ClientScheme),
	}
}

// memberStatus converts the error of a membership change to etcd's gRPC status.
// [kv.ErrMemberExists] can mean a duplicate member ID or a duplicate peer URL. Here it always means
// the URL, because clients cannot choose a member ID.
func memberStatus(err error) error {
	if errors.Is(err, kv.ErrMemberExists) {
		return rpctypes.ErrGRPCPeerURLExist
	}
	return toStatus(err)
}

// toAddrs converts peer URLs to addresses in the form host:port. It does not
// change URLs of unix sockets. It rejects the same URLs as etcd.
func toAddrs(urls []string) ([]string, error) {
	if len(urls) == 0 {
		return nil, rpctypes.ErrGRPCMemberBadURLs
	}
	addrs := make([]string, len(urls))
	for i, text := range urls {
		u, err := url.Parse(strings.TrimSpace(text))
		switch {
		case err != nil:
			return nil, rpctypes.ErrGRPCMemberBadURLs
		case u.Scheme == "unix" || u.Scheme == "unixs":
			addrs[i] = u.String()
		case (u.Scheme == "http" || u.Scheme == "https") && u.Port() != "" && u.Path == "":
			addrs[i] = u.Host
		default:
			return nil, rpctypes.ErrGRPCMemberBadURLs
		}
	}
	return addrs, nil
}

func fromAddrs(addrs []string, scheme string) []string {
	urls := make([]string, len(addrs))
	for i, a := range addrs {
		if !strings.Contains(a, "://") {
			a = scheme + "://" + a
		}
		urls[i] = a
	}
	return urls
}
