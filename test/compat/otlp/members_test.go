package otlp

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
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
	program, dir := cluster.ConcordFor(t), t.TempDir()
	var peers []string
	for i := range protocols {
		members = append(members, &member{name: fmt.Sprint("n", i+1), addr: loopback.For(t)})
		peers = append(peers, members[i].name+"="+loopback.For(t))
	}
	for i, m := range members {
		cluster.StartFor(t, exec.Command(program, "serve", "--name", m.name, "--data-dir", filepath.Join(dir, m.name),
			"--client-addr", m.addr, "--peers", strings.Join(peers, ","), "--secret", strings.Repeat("secret", 6),
			"--trace-endpoint", c.endpoint[protocols[i][0]], "--trace-protocol", protocols[i][0], "--trace-sample", "0",
			"--metrics-endpoint", c.endpoint[protocols[i][1]], "--metrics-protocol", protocols[i][1], "--metrics-interval", "1s"))
		var err error
		if m.client, err = clientv3.New(clientv3.Config{Endpoints: []string{m.addr}, Logger: zap.NewNop()}); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = m.client.Close() }) // the error is expected after the context has ended
	}
	for _, m := range members {
		cluster.Until(t, m.name+" serves", func(ctx context.Context) error {
			_, err := m.client.Get(ctx, "key")
			return err
		})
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
