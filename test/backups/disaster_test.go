//go:build netns

package backups

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/fakes3"
)

func TestDisaster(t *testing.T) {
	server := fakes3.Start(t, false)
	useS3(t, server.URL)
	testDisaster(t, func() { server.Inject(unavailable) }, func() { server.Inject(nil) })
}

// write puts 100 keys per second until stop is called. stop returns the time of each
// acknowledgement.
func write(c *members) (stop func() map[string]time.Time) {
	ctx, cancel := context.WithCancel(c.t.Context())
	acknowledged := map[string]time.Time{}
	var group sync.WaitGroup
	group.Go(func() {
		for i := 0; cluster.Pause(ctx, 10*time.Millisecond) == nil; i++ {
			key := fmt.Sprintf("load/%06d", i)
			if _, err := c.Put(ctx, key, key); err == nil {
				acknowledged[key] = time.Now()
			}
		}
	})
	return func() map[string]time.Time {
		cancel()
		group.Wait()
		return acknowledged
	}
}

func (c *members) restartLeader() {
	leader := c.leader()
	leader.Kill()
	c.leader()
	must(c.t, leader.Start())
}

// testDisaster destroys three members under load, after changes of the leader and an outage of the
// destination.
func testDisaster(t *testing.T, beginOutage, endOutage func()) {
	const maxLoss = 15 * time.Second
	ctx := t.Context()
	c := newMembers(t, t.TempDir(), 3, "--backup-to", bucketURL, encrypt(t)).start()
	c.await("the first backup", verified)
	stop := write(c)
	large := make([]byte, 10<<20) // needs a multipart upload
	rand.Read(large)
	_, err := c.Put(ctx, "precious", string(large))
	must(t, err)
	minute := time.Now().Add(62 * time.Second).Truncate(time.Minute)

	c.restartLeader()
	beginOutage()
	c.await("the report of the outage", failing)
	run(t, "cluster", "status", "--endpoints", c.leader().ClientAddr)
	c.restartLeader()
	c.await("the report of the new leader", failing)
	endOutage()
	c.awaitUpload()

	time.Sleep(time.Until(minute))
	_, err = c.Delete(ctx, "precious")
	must(t, err)
	c.awaitUpload()
	c.await("the moment before the next upload", func(b *client.ClusterBackups) bool { return b.UploadAgeMillis > 9000 })
	disaster := time.Now()
	c.cluster.Kill()
	acknowledged := stop()
	must(t, os.RemoveAll(c.dir))

	run(t, "backup", "ls", bucketURL)
	run(t, "backup", "verify", bucketURL)
	restored := restore(t, 3, bucketURL)
	res, err := restored.Range(ctx, kv.Range{Key: []byte{0}, End: []byte{0}, KeysOnly: true})
	must(t, err)
	total := len(acknowledged)
	for _, k := range res.KVs {
		delete(acknowledged, string(k.Key))
		if string(k.Key) == "precious" {
			t.Error("the newest state contains the deleted key")
		}
	}
	var loss time.Duration
	for _, at := range acknowledged {
		loss = max(loss, disaster.Sub(at))
	}
	t.Logf("the restored cluster lacks %d of %d keys, from the last %v", len(acknowledged), total, loss.Round(time.Millisecond))
	if loss > maxLoss || total < 100 {
		t.Errorf("got a loss of %v with %d writes, want at most %v with at least 100 writes", loss, total, maxLoss)
	}
	cluster.Until(t, "the restored cluster has three voters", func(ctx context.Context) error {
		s, err := restored.ClusterStatus(ctx)
		if err == nil && s.Health.VotersUp != 3 {
			return fmt.Errorf("%s", s.Health.Summary)
		}
		return err
	})
	got, err := restore(t, 1, bucketURL, "--at", minute.Format("2006-01-02 15:04")).Get(ctx, "precious", kv.Strong)
	if string(got.Value) != string(large) {
		t.Errorf("in the minute before the deletion: got %d bytes and the error %v, want the value", len(got.Value), err)
	}
}

// TestSharedDisk stores backups on the disk of the data directory, and never deletes them.
func TestSharedDisk(t *testing.T) {
	disk := t.TempDir()
	_, err := cluster.Run("mount", "-t", "tmpfs", "-o", "size=400m", "tmpfs", disk)
	must(t, err)
	t.Cleanup(func() { cluster.Run("umount", disk) })
	c := newMembers(t, disk, 1, "--backup-to", disk+"/backups", "--backup-interval=1s", "--backup-keep-forever").start()
	value := make([]byte, 1<<20)
	put := func() {
		for i := range 16 {
			rand.Read(value)
			_, err := c.Put(t.Context(), fmt.Sprint(i), string(value))
			must(t, err)
		}
	}
	put()
	c.await("backups leave the space to the member", func(b *client.ClusterBackups) bool {
		return strings.Contains(b.Problem, "is on the disk of the data directory")
	})
	put()
	run(t, "backup", "verify", disk+"/backups")
}
