package etcdapi

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/kv"
)

func (s *clusterServer) rules() (strict bool, maxLearners int) {
	if s.caps.MemberRules == nil {
		return true, 1 // etcd's defaults
	}
	return s.caps.MemberRules()
}

// errNotEnoughStarted has the gRPC code Unknown, as on an etcd server; rpctypes uses another code.
var errNotEnoughStarted = status.Error(codes.Unknown, rpctypes.ErrorDesc(rpctypes.ErrGRPCMemberNotEnoughStarted))

// started counts the members in the given list: all voters, the voters that have started at least
// once, and the learners. A member without a name has not started yet.
func started(all []*pb.Member) (voters, started, learners int) {
	for _, m := range all {
		switch {
		case m.IsLearner:
			learners++
			continue
		case m.Name != "":
			started++
		}
		voters++
	}
	return voters, started, learners
}

// checkAdd returns an error if a new member would endanger the quorum or exceed the limit on
// learners. Source: etcd's IsReadyToAddVotingMember.
func (s *clusterServer) checkAdd(ctx context.Context, all []*pb.Member, learner bool) error {
	strict, most := s.rules()
	voters, started, learners := started(all)
	switch {
	case learner && most > 0 && learners >= most:
		return rpctypes.ErrGRPCTooManyLearners
	// A cluster with one voter may always add a second one. It could not grow otherwise.
	case learner || !strict || started == 1 && voters == 1:
		return nil
	case started < (voters+1)/2+1:
		return errNotEnoughStarted
	}
	return s.checkQuorum(ctx, 0, 1)
}

// checkQuorum returns an error if a membership change would leave too few healthy voters for a
// quorum. Pass the ID of the member to remove (or 0), and the number of voters to add.
func (s *clusterServer) checkQuorum(ctx context.Context, gone kv.MemberID, more int) error {
	if s.caps.ClusterAdmin == nil {
		return nil
	}
	all, err := s.caps.ClusterAdmin.Overview(ctx)
	if err != nil {
		return toStatus(err)
	}
	// New voters do not count as healthy yet.
	voters, up := more, 0
	for i := range all.Members {
		m := &all.Members[i]
		if m.ID == gone || m.Learner {
			continue
		}
		voters++
		// Count every voter that is up as healthy. etcd also requires that it has been connected
		// for five seconds (server/etcdserver/server.go, mayAddMember and mayRemoveMember).
		if m.Up() {
			up++
		}
	}
	if up < voters/2+1 {
		return rpctypes.ErrGRPCUnhealthy
	}
	return nil
}

// checkRemove returns an error if removing the given member would endanger the quorum. A majority
// of the remaining voters must have started, and a majority must be healthy. Source: etcd's
// IsReadyToRemoveVotingMember.
func (s *clusterServer) checkRemove(ctx context.Context, id uint64) error {
	if strict, _ := s.rules(); !strict {
		return nil
	}
	all, err := s.members(ctx)
	if err != nil {
		return err
	}
	rest := make([]*pb.Member, 0, len(all))
	for _, m := range all {
		if m.ID != id {
			rest = append(rest, m)
		} else if m.IsLearner {
			return nil
		}
	}
	if voters, started, _ := started(rest); started < voters/2+1 {
		return errNotEnoughStarted
	}
	if len(rest) == len(all) {
		return nil // unknown member: the removal itself returns the error
	}
	return s.checkQuorum(ctx, kv.MemberID(id), 0)
}

// checkPromote returns an error if promoting the learner with the given ID would endanger the
// quorum. After the promotion, the voters that have started at least once must form a quorum
// (etcd's IsReadyToPromoteMember).
func (s *clusterServer) checkPromote(ctx context.Context, id uint64) error {
	if strict, _ := s.rules(); !strict {
		return nil
	}
	all, err := s.members(ctx)
	if err != nil {
		return err
	}
	for _, m := range all {
		voters, started, _ := started(all)
		if m.ID == id && m.IsLearner && started+1 < (voters+1)/2+1 {
			return errNotEnoughStarted
		}
	}
	return nil
}
