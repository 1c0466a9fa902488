package client_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/loopback"
)

// backupServer sends the parts of a backup, and then ends the call with err.
type backupServer struct {
	pb.UnimplementedMaintenanceServer
	parts []string
	err   error
}

func (backupServer) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	header := new(pb.ResponseHeader)
	extension.Set(header, &extension.ResponseHeader{TimeMs: new(uint64)})
	return &pb.StatusResponse{Header: header}, nil
}

func (b backupServer) Snapshot(_ *pb.SnapshotRequest, stream pb.Maintenance_SnapshotServer) error {
	for _, part := range b.parts {
		if err := stream.Send(&pb.SnapshotResponse{Blob: []byte(part)}); err != nil {
			return err
		}
	}
	return b.err
}

func (b backupServer) start(t *testing.T) (addr string) {
	l, s := listenAt(t, loopback.For(t)), grpc.NewServer()
	pb.RegisterMaintenanceServer(s, b)
	done := make(chan error, 1)
	go func() { done <- s.Serve(l) }()
	t.Cleanup(func() {
		s.Stop()
		<-done
	})
	return l.Addr().String()
}

func TestBackupTriesOtherEndpoints(t *testing.T) {
	t.Parallel()
	healthy, noLeader := backupServer{parts: []string{"a", "b"}}, backupServer{err: rpctypes.ErrGRPCNoLeader}
	interrupted := backupServer{parts: []string{"a"}, err: rpctypes.ErrGRPCNoLeader}
	for name, test := range map[string]struct {
		servers []backupServer
		data    string
		err     error
	}{
		"one member has a leader": {[]backupServer{noLeader, noLeader, healthy}, "ab", nil},
		"no member has a leader":  {[]backupServer{noLeader, noLeader}, "", kv.ErrNoLeader},
		"failure after data":      {[]backupServer{interrupted, interrupted}, "a", kv.ErrNoLeader},
		"gRPC loses the status":   {[]backupServer{{}}, "", kv.ErrUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			var endpoints []string
			for _, s := range test.servers {
				endpoints = append(endpoints, s.start(t))
			}
			var data strings.Builder
			err := open(t, client.Config{Endpoints: endpoints}).Backup(t.Context(), &data)
			if !errors.Is(err, test.err) || data.String() != test.data {
				t.Errorf("got %q and %v, want %q and %v", data.String(), err, test.data, test.err)
			}
		})
	}
}
