package otlp

import (
	"context"
	"errors"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// member is a Concord process.
type member struct {
	name, addr string
	client     *clientv3.Client
}

// protocols contains the protocols that each member uses for traces and for metrics.
var protocols = [][2]string{{"grpc", "http"}, {"http", "grpc"}, {"http", "http"}}

// startMembers starts the members, which stop at the end of the test.
func startMembers(t *testing.T, c *collector) (members []*member) {
	t.Helper()
	processes := cluster.NewFor(t, cluster.Config{Size: len(protocols), Flags: []string{"--secret", strings.Repeat("secret", 6)}})
	t.Cleanup(func() {
		if err := processes.Terminate(); err != nil {
			t.Error(err)
		}
	})
	for i, p := range processes.Members {
		p.Args = append(p.Args,
			"--trace-endpoint", c.endpoint[protocols[i][0]], "--trace-protocol", protocols[i][0], "--trace-sample", "0",
			"--metrics-endpoint", c.endpoint[protocols[i][1]], "--metrics-protocol", protocols[i][1], "--metrics-interval", "1s")
		members = append(members, &member{name: p.Name, addr: p.ClientAddr})
	}
	if err := processes.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, m := range members {
		var err error
		if m.client, err = clientv3.New(clientv3.Config{Endpoints: []string{m.addr}, Logger: zap.NewNop()}); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = m.client.Close() }) // the error is expected after the context has ended
	}
	return members
}

// follower waits for a member that is not the leader.
func follower(t *testing.T, members []*member) (found *member) {
	t.Helper()
	cluster.Until(t, "a follower", func(ctx context.Context) error {
		for _, m := range members {
			s, err := m.client.Status(ctx, m.addr)
			if err != nil {
				return err
			}
			if s.Leader != 0 && s.Leader != s.Header.MemberId {
				found = m
				return nil
			}
		}
		return errors.New("no follower")
	})
	return found
}
