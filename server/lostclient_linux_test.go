package server_test

import (
	"net"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/concord-kv/concord/server"
)

// acceptedConns is a listener that also passes each connection to a channel.
type acceptedConns struct {
	net.Listener
	conns chan net.Conn
}

func (l acceptedConns) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err == nil {
		l.conns <- c
	}
	return c, err
}

// The kernel must close the gRPC connection of a lost client after 80 s, with or without
// unacknowledged data.
func TestLostClientTimeout(t *testing.T) {
	t.Parallel()
	l, err := (&net.ListenConfig{KeepAlive: -1}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	accepted := acceptedConns{l, make(chan net.Conn, 8)}
	start(t, &instantStore{}, fixedCluster{}, server.Config{Listeners: []net.Listener{accepted}})
	client, err := grpc.NewClient(l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if _, err := pb.NewKVClient(client).Put(t.Context(), &pb.PutRequest{Key: []byte("a")}); err != nil {
		t.Fatal(err)
	}
	raw, err := (<-accepted.conns).(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	option := func(level, name int) (value int) {
		var failed error
		if err := raw.Control(func(fd uintptr) { value, failed = unix.GetsockoptInt(int(fd), level, name) }); err != nil || failed != nil {
			t.Fatal(err, failed)
		}
		return value
	}
	idle := option(unix.IPPROTO_TCP, unix.TCP_KEEPIDLE) + option(unix.IPPROTO_TCP, unix.TCP_KEEPCNT)*option(unix.IPPROTO_TCP, unix.TCP_KEEPINTVL)
	if enabled := option(unix.SOL_SOCKET, unix.SO_KEEPALIVE); enabled == 0 || idle != 80 {
		t.Errorf("SO_KEEPALIVE is %d, and the probes end after %d s; want 1 and 80 s", enabled, idle)
	}
	if got := option(unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT); got != 80_000 {
		t.Errorf("TCP_USER_TIMEOUT is %d ms, want 80000", got)
	}
}
