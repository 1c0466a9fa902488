package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
	"github.com/concord-kv/concord/test/harness/need"
)

// rotationTest runs three members whose cluster secret is changed while clients write.
type rotationTest struct {
	*secretsTest
	members []*cluster.Process
	addrs   []string
	joins   []string
	files   []string
	clients []*client.Client // one per member

	acked, failed [3]atomic.Int64
	slowest       [3]atomic.Int64 // longest write in nanoseconds
}

func newRotationTest(t *testing.T, secret string) *rotationTest {
	c := &rotationTest{secretsTest: newSecretsTest(t)}
	for i := range 4 {
		c.addrs, c.joins, c.files = append(c.addrs, loopback.For(c)), append(c.joins, loopback.For(c)), append(c.files, c.file(fmt.Sprint("secret", i)))
		c.writeSecretFile(i, secret)
	}
	for i := range 3 {
		c.members = append(c.members, c.startMember(i))
	}
	for i, p := range c.members {
		c.serving(p)
		own, err := client.New(client.Config{Endpoints: c.addrs[i : i+1], NoRequestIDs: true, Timeout: time.Minute}) // without retries
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = own.Close() })
		c.clients = append(c.clients, own)
	}
	return c
}

func (c *rotationTest) startMember(i int) *cluster.Process {
	c.Helper()
	return c.launch(nil, "serve", "--name", fmt.Sprint("n", i), "--cluster", "changing", "--no-multicast", "--gossip-addr", loopback.For(c), "--peer-addr", c.joins[i],
		"--join", strings.Join(c.joins[:3], ","), "--client-addr", c.addrs[i], "--data-dir", fmt.Sprint("d", i), "--secret-file", c.files[i], "--election-timeout", "3s")
}

func (c *rotationTest) writeSecretFile(i int, text string) {
	c.Helper()
	if err := os.WriteFile(c.files[i]+".new", []byte(text+"\n"), 0o600); err != nil {
		c.Fatal(err)
	}
	if err := os.Rename(c.files[i]+".new", c.files[i]); err != nil {
		c.Fatal(err)
	}
}

// await waits up to three minutes until ok returns true.
func (c *rotationTest) await(what string, ok func() bool) {
	c.Helper()
	for end := time.Now().Add(3 * time.Minute); !ok(); <-time.After(20 * time.Millisecond) {
		if time.Now().After(end) {
			c.Fatalf("not within three minutes: %s", what)
		}
	}
}

// write writes to one member until ctx ends, and counts the writes.
func (c *rotationTest) write(ctx context.Context, i int) {
	for ctx.Err() == nil {
		began := time.Now()
		if _, err := kv.Put(c.Context(), c.clients[i], fmt.Sprint("key", i), fmt.Sprint(c.acked[i].Load()+1)); err != nil {
			c.failed[i].Add(1)
			c.Errorf("write to n%d: error %v, want nil", i, err)
			continue
		}
		c.acked[i].Add(1)
		c.slowest[i].Store(max(c.slowest[i].Load(), int64(time.Since(began))))
	}
}

func (c *rotationTest) awaitWrites() {
	c.Helper()
	var from [3]int64
	for i := range from {
		from[i] = c.acked[i].Load()
	}
	c.await("100 writes to each member", func() bool {
		return !slices.ContainsFunc([]int{0, 1, 2}, func(i int) bool { return c.acked[i].Load() < from[i]+100 })
	})
}

func (c *rotationTest) status(i int) kv.Status {
	c.Helper()
	s, err := c.clients[i].Status(c.Context(), "")
	if err != nil {
		c.Fatal(err)
	}
	return s
}

// TestRotation changes the cluster secret of three members twice, while clients write to each
// member without retries. No write must fail, and the leader must not change. A process with
// the old secret cannot join, and one with the new secret can. Members that are killed
// start again with the new secret.
func TestRotation(t *testing.T) {
	need.Long(t)
	secret := strings.TrimSpace(newSecretsTest(t).runCommand("", "secret"))
	first := secret
	c := newRotationTest(t, secret)
	c.watchSecret("a secret", secret)
	before := c.status(0)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var writers sync.WaitGroup
	for i := range c.clients {
		writers.Go(func() { c.write(ctx, i) })
	}
	c.awaitWrites()
	changes := 0
	for range 2 {
		next := strings.TrimSpace(c.runCommand("", "secret"))
		c.watchSecret("a secret "+fmt.Sprint(changes), next)
		for _, text := range []string{secret + "\n" + next, next + "\n" + secret, next} {
			changes++
			for i := range c.members {
				c.writeSecretFile(i, text)
				c.awaitWrites() // while the members have different files
			}
			c.await("all members use the new secret", func() bool {
				return !slices.ContainsFunc(c.members, func(p *cluster.Process) bool {
					return strings.Count(p.Output(), "cluster secret changed") < changes
				})
			})
			c.awaitWrites()
		}
		secret = next
	}
	c.testOldSecret(secret)
	c.awaitWrites()
	stop()
	writers.Wait()
	if after := c.status(0); after.Term != before.Term || after.Leader != before.Leader {
		t.Errorf("leader %v in term %d, want %v in term %d", after.Leader, after.Term, before.Leader, before.Term)
	}
	c.restartMembers(first)
	var all, failed int64
	var slowest time.Duration
	for i := range c.members {
		all, failed, slowest = all+c.acked[i].Load(), failed+c.failed[i].Load(), max(slowest, time.Duration(c.slowest[i].Load()))
	}
	t.Logf("%d changes of the file on each of three processes; %d writes acknowledged, %d failed; the slowest took %v", changes, all, failed, slowest.Round(time.Millisecond))
}

// testOldSecret checks that a process cannot join with the first secret, and can join
// with the current one.
func (c *rotationTest) testOldSecret(secret string) {
	c.Helper()
	stranger := c.startMember(3)
	c.await("the output names the other secret", func() bool {
		said := c.fails("cluster", "discover", "--cluster", "changing", "--no-multicast", "--secret-file", c.files[3], "--join", c.joins[0])
		return strings.Contains(said, "another secret")
	})
	stranger.Kill()
	if servingPattern.MatchString(stranger.Output()) {
		c.Errorf("a process with the old secret serves clients:\n%s", stranger.Output())
	}
	if err := os.RemoveAll(filepath.Join(c.dir, "d3")); err != nil {
		c.Fatal(err)
	}
	c.writeSecretFile(3, secret)
	c.serving(c.startMember(3))
	c.env = append(c.env, "CONCORD_ENDPOINTS="+c.addrs[0])
	if all := strings.Fields(c.runCommand("", "cluster", "members", "-o", "value")); len(all) != 4 {
		c.Errorf("members %v, want 4", all)
	}
}

// restartMembers kills and starts the members one at a time. It checks that they have all
// acknowledged writes, and that their output does not contain a secret.
func (c *rotationTest) restartMembers(first string) {
	c.Helper()
	for i, p := range c.members {
		p.Kill()
		c.checkNoSecrets("the log", []byte(p.Output()))
		c.members[i] = c.startMember(i)
		c.serving(c.members[i])
		for n := range c.members {
			kvs, err := c.clients[i].Range(c.Context(), kv.Range{Key: fmt.Append(nil, "key", n)})
			if want := fmt.Sprint(c.acked[n].Load()); err != nil || len(kvs.KVs) != 1 || string(kvs.KVs[0].Value) != want {
				c.Errorf("key%d on n%d: %+v, error %v; want %s", n, i, kvs, err, want)
			}
		}
	}
	if err := c.members[0].Terminate(); err != nil {
		c.Error(err)
	}
	if strings.Contains(c.members[0].Output(), first) {
		c.Error("the log contains the first secret")
	}
	c.checkFiles("d0", "d1", "d2", "d3")
}
