package client_test

import (
	"context"
	"io"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/loopback"
)

// noBackupServer ends a backup without data and without an error. A call whose status gRPC has lost ends in the same way.
type noBackupServer struct {
	pb.UnimplementedMaintenanceServer
}

func (noBackupServer) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	header := new(pb.ResponseHeader)
	extension.Set(header, &extension.ResponseHeader{TimeMs: new(uint64)})
	return &pb.StatusResponse{Header: header}, nil
}

func (noBackupServer) Snapshot(*pb.SnapshotRequest, pb.Maintenance_SnapshotServer) error { return nil }

func TestEmptyBackupIsAnError(t *testing.T) {
	l, s := listenAt(t, loopback.For(t)), grpc.NewServer()
	pb.RegisterMaintenanceServer(s, noBackupServer{})
	done := make(chan error, 1)
	go func() { done <- s.Serve(l) }()
	defer func() {
		s.Stop()
		<-done
	}()
	c := open(t, client.Config{Endpoints: []string{l.Addr().String()}})
	wantErr(t, "Backup", c.Backup(t.Context(), io.Discard), kv.ErrUnavailable)
}
