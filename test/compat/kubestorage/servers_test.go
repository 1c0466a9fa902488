package kubestorage

import (
	"context"
	"os"
	"regexp"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"k8s.io/apiserver/pkg/storage/etcd3/testserver"

	"github.com/concord-kv/concord/test/harness/cluster"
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
		c := cluster.NewFor(t, cluster.Config{Program: program, Dir: dataDir(t), Size: members})
		t.Cleanup(func() {
			if err := c.Terminate(); err != nil {
				t.Error(err)
			}
		})
		var clients []string
		for _, m := range c.Members {
			clients = append(clients, "http://"+m.ClientAddr)
			m.Args = append([]string{"etcd"}, c.EtcdArgs(m, "http", "http")...)
			if progressNotify {
				m.Args = append(m.Args, "--watch-progress-notify-interval", progress.String())
			}
		}
		if err := c.Launch(); err != nil {
			t.Fatal(err)
		}
		for _, m := range c.Members {
			if _, err := m.WaitFor(regexp.MustCompile("ready to serve client requests")); err != nil {
				t.Fatalf("%s: %v", m.Name, err)
			}
		}
		return clients
	}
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
