package kubernetes

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"k8s.io/apiserver/pkg/storage/etcd3/testserver"

	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
)

// patience is the time limit of one step on a busy machine.
const patience = time.Minute

// progress is the interval of progress notifications for tests that request them.
// etcd's default is ten minutes.
const progress = time.Second

// servers is a function that starts new servers for one test and returns their URLs.
type servers func(t *testing.T, progress bool) []string

// etcd starts etcd's embedded server, as the tests of Kubernetes do.
func etcd(t *testing.T, progressNotify bool) []string {
	t.Helper()
	cfg := testserver.NewTestConfig(t)
	if progressNotify {
		cfg.WatchProgressNotifyInterval = progress
	}
	return testserver.RunEtcd(t, cfg).Endpoints()
}

// concord returns a function that starts a cluster with the given number of members,
// with etcd's command line.
func concord(program string, members int) servers {
	return func(t *testing.T, progressNotify bool) []string {
		t.Helper()
		var clients, peers, initial []string
		for i := range members {
			clients, peers = append(clients, reserve(t)), append(peers, reserve(t))
			initial = append(initial, fmt.Sprintf("m%d=%s", i, peers[i]))
		}
		dir, processes := dataDir(t), make([]*cluster.Process, members)
		for i := range members {
			args := []string{
				"etcd", "--name", fmt.Sprintf("m%d", i), "--data-dir", filepath.Join(dir, fmt.Sprint(i)),
				"--listen-client-urls", clients[i], "--advertise-client-urls", clients[i],
				"--listen-peer-urls", peers[i], "--initial-advertise-peer-urls", peers[i],
				"--initial-cluster", strings.Join(initial, ","),
			}
			if progressNotify {
				args = append(args, "--watch-progress-notify-interval", progress.String())
			}
			processes[i] = cluster.StartFor(t, exec.Command(program, args...))
		}
		for i, p := range processes {
			if _, err := p.WaitFor(regexp.MustCompile("ready to serve client requests")); err != nil {
				t.Fatalf("member %d: %v", i, err)
			}
		}
		return clients
	}
}

// reserve returns the URL of a free address.
func reserve(t *testing.T) string {
	t.Helper()
	return "http://" + loopback.For(t)
}

// memory is the usual file system in memory on Linux.
const memory = "/dev/shm"

// dataDir returns a new directory, in memory if possible, because these tests do not
// test disks.
func dataDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp(memory, "concord-kubernetes-")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}

// settings returns the configuration of a client.
func settings(ctx context.Context, endpoints []string) clientv3.Config {
	return clientv3.Config{Context: ctx, Endpoints: endpoints, DialTimeout: patience}
}
