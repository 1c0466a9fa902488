package etcdapi

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Downgrade validates, enables or cancels a downgrade to the previous minor version, as etcd does.
// Concord has no older data format, so a downgrade converts no data. It only changes the downgrade
// state that the cluster reports.
func (s *maintenanceServer) Downgrade(ctx context.Context, r *pb.DowngradeRequest) (*pb.DowngradeResponse, error) {
	if s.caps.Alarms == nil {
		return nil, rpctypes.ErrGRPCNotCapable
	}
	switch r.Action {
	case pb.DowngradeRequest_VALIDATE, pb.DowngradeRequest_ENABLE:
		target, ok := clusterVersion(r.Version)
		if !ok {
			return nil, rpctypes.ErrGRPCWrongDowngradeVersionFormat
		}
		// Call readMembers only because it is a linearizable read. The checks below then see all
		// earlier changes.
		if _, err := s.readMembers(ctx, readCall); err != nil {
			return nil, toStatus(err)
		}
		if target != versionBefore() {
			return nil, rpctypes.ErrGRPCInvalidDowngradeTargetVersion
		}
		if s.caps.Alarms.Downgrade() != "" {
			return nil, rpctypes.ErrGRPCDowngradeInProcess
		}
		if r.Action == pb.DowngradeRequest_VALIDATE {
			break
		}
		if err := s.caps.Alarms.SetDowngrade(ctx, target); err != nil {
			return nil, toStatus(err)
		}
	case pb.DowngradeRequest_CANCEL:
		if err := s.caps.Alarms.SetDowngrade(ctx, ""); err != nil { // no error without a downgrade, as in etcd
			return nil, toStatus(err)
		}
	default:
		return nil, status.Error(codes.Unknown, "etcdserver: unknown method")
	}
	// As in etcd, the version in this response has the form x.y.
	return &pb.DowngradeResponse{Header: s.header(s.currentHeader(), false), Version: strings.TrimSuffix(minorVersion(), ".0")}, nil
}

func (a *API) downgradeInfo() *pb.DowngradeInfo {
	info := &pb.DowngradeInfo{}
	if a.caps.Alarms != nil {
		info.TargetVersion = a.caps.Alarms.Downgrade()
		info.Enabled = info.TargetVersion != ""
	}
	return info
}

// clusterVersion parses x.y.z or x.y and returns x.y.0, as etcd does.
func clusterVersion(text string) (version string, ok bool) {
	for _, text := range [...]string{text, text + ".0"} {
		text, _, _ = strings.Cut(text, "+")
		text, _, _ = strings.Cut(text, "-")
		parts := strings.SplitN(text, ".", 3)
		var n [3]int64
		good := len(parts) == len(n)
		for i := range parts {
			var err error
			n[i], err = strconv.ParseInt(parts[i], 10, 64)
			good = good && err == nil
		}
		if good {
			return fmt.Sprintf("%d.%d.0", n[0], n[1]), true
		}
	}
	return "", false
}

// versionBefore returns the previous minor version.
func versionBefore() string {
	parts := strings.Split(Version, ".")
	minor, _ := strconv.Atoi(parts[1]) // Version is x.y.z
	return fmt.Sprintf("%s.%d.0", parts[0], minor-1)
}
