package server_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/telemetry/metrics"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/schema"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// metricsWatcher scrapes servers and records which metrics were ever different from 0.
type metricsWatcher struct {
	*testing.T
	bases   []string
	nonZero map[string]bool
}

// serve serves a node and adds it to the servers that are scraped.
func (l *metricsWatcher) serve(n *concord.Node, cfg server.Config) (base string) {
	l.Helper()
	addrs, stop := start(l.T, n, n, cfg)
	l.Cleanup(stop)
	base = "http://" + addrs[0].String()
	l.bases = append(l.bases, base)
	return base
}

// scrapeAll scrapes all servers once.
func (l *metricsWatcher) scrapeAll() {
	l.Helper()
	for _, base := range l.bases {
		for sample, v := range scrape(l.T, base) {
			name, labels, _ := strings.Cut(sample, "{")
			if v == 0 || v != v {
				continue
			}
			l.nonZero[name] = true
			l.nonZero[strings.TrimSuffix(name, "_count")] = true
			l.nonZero[name+"{"+labels] = true
		}
	}
}

// waitFor scrapes until all named metrics or samples have been different from 0.
func (l *metricsWatcher) waitFor(names ...string) {
	l.Helper()
	for _, name := range names {
		var pause time.Duration // The pause grows, because some metrics change only briefly and others only after seconds.
		for end := time.Now().Add(30 * time.Second); !l.nonZero[name]; l.scrapeAll() {
			if time.Now().After(end) {
				l.Errorf("%s was 0 all the time", name)
				break
			}
			time.Sleep(pause)
			pause = min(pause+time.Millisecond, 50*time.Millisecond)
		}
	}
}

// must returns v, or ends the test if err is not nil.
func must[T any](v T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

// TestEveryMetricChanges creates the load or the fault that each metric measures.
// It is not parallel, because a memory limit applies to the whole process.
func TestEveryMetricChanges(t *testing.T) {
	need.Long(t)
	l := &metricsWatcher{T: t, nonZero: map[string]bool{}}
	virtual.Run(t, func(t *testing.T) {
		inBubble := &metricsWatcher{T: t, nonZero: l.nonZero}
		replication(inBubble)
		inBubble.scrapeAll()
	})
	// One after the other, because each server has its own metrics.
	for _, step := range []func(*metricsWatcher){requests, teams, users, expiringTokens, disks, memory, searching, certificates, invalidMessages, brokenDirectories, findings} {
		step(l)
		l.scrapeAll()
		l.bases = nil
	}
	for _, f := range metrics.Families() {
		if !l.nonZero[f.Name] && f.Topic != metrics.TopicUnused {
			t.Errorf("%s was 0 all the time", f.Name)
		}
	}
}

// replication restarts and partitions a cluster of three members.
func replication(l *metricsWatcher) {
	c := concordtest.Start(l.T, 3, concord.SnapshotEvery(256<<10), concord.EnableHistory(), concord.Zone("a"))
	for i := range 3 {
		l.serve(c.Node(i), server.Config{Etcd: server.EtcdConfig{Quota: 1 << 40}})
	}
	ctx, lead := l.Context(), c.Leader()
	node := c.Node(lead)
	must(node.Put(ctx, "a", "1"))(l.T)
	l.waitFor("concord_peer_round_trip_seconds", "etcd_network_peer_round_trip_time_seconds", "concord_peer_sent_bytes_total")
	// A member is stopped until the log has no longer the entries that it
	// needs, so it receives a snapshot.
	down := (lead + 1) % 3
	c.Kill(down)
	for had, i := node.Figures().Log.Last, 0; node.Figures().Log.First <= had+1; i++ {
		must(node.Put(ctx, fmt.Sprint("k", i%8), strings.Repeat("x", 64<<10)))(l.T)
	}
	l.waitFor("concord_peer_lag_entries", "concord_peer_dropped_messages_total", "etcd_server_heartbeat_send_failures_total", "etcd_network_peer_sent_failures_total", "concord_snapshot_seconds", "concord_peer_disconnects_total")
	c.Restart(down)
	l.serve(c.Node(down), server.Config{})
	c.WaitReady()
	l.waitFor("concord_journal_copied_records_total")
	// During the partition, writes on one side wait and then fail.
	c.Partition([]int{lead})
	short, cancel := context.WithTimeout(ctx, 2*time.Second)
	var calls sync.WaitGroup
	for range 8 {
		calls.Go(func() { _, _ = node.Put(short, "cut", strings.Repeat("x", 1<<20)) })
	}
	l.waitFor("concord_proposals_waiting", "concord_proposals_waiting_bytes", "etcd_server_proposals_pending", "concord_peer_queue_bytes")
	calls.Wait()
	cancel()
	fetch(l.T, new(http.Client), l.bases[lead]+"/health")
	l.waitFor("concord_proposals_failed_total", "etcd_server_proposals_failed_total", "etcd_server_health_failures", "concord_peer_silent_seconds")
	c.Heal()
	c.WaitReady()
	// A new member starts as a learner.
	must(struct{}{}, node.Backup(ctx, io.Discard))(l.T)
	l.serve(c.Node(c.Add()), server.Config{})
	l.waitFor("etcd_server_is_learner", "concord_learners", "concord_membership_changes_total", "concord_snapshot_send_seconds", "concord_snapshot_installed_total")
}

// requests sends client requests to one member.
func requests(l *metricsWatcher) {
	c := concordtest.Start(l.T, 1, concord.SnapshotEvery(256<<10), concord.Limits(kv.Limits{Ops: 1 << 22, RequestBytes: 1 << 29}))
	n, ctx := c.Node(0), l.Context()
	base := l.serve(n, server.Config{Etcd: server.EtcdConfig{Quota: 1 << 40}})
	conn := dial(l.T, strings.TrimPrefix(base, "http://"), insecure.NewCredentials())
	must(pb.NewWatchClient(conn).Watch(ctx))(l.T)
	l.waitFor("etcd_debugging_mvcc_watch_stream_total")
	store := pb.NewKVClient(conn)
	must(store.Put(ctx, &pb.PutRequest{Key: []byte("a"), Value: []byte("1")}))(l.T)
	must(store.Range(ctx, &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("z")}))(l.T)
	must(store.Txn(ctx, &pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("a"), Target: pb.Compare_VERSION, TargetUnion: &pb.Compare_Version{}}}, Failure: []*pb.RequestOp{
		{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("b")}}}, {Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("a")}}},
	}}))(l.T)
	must(n.Delete(ctx, "b"))(l.T)
	fetch(l.T, new(http.Client), base+"/health")
	fetch(l.T, new(http.Client), base+"/v1/keys?prefix=a")
	if _, err := store.Put(ctx, &pb.PutRequest{Key: []byte(strings.Repeat("k", 2000))}); err == nil {
		l.Error("put accepted a key above the limit")
	}
	leases(l, c)
	watch(l, n)
	rev := must(n.Put(ctx, "w", "last"))(l.T).Revision
	must(n.Compact(ctx, rev))(l.T)
	must(struct{}{}, n.Backup(ctx, io.Discard))(l.T)
	if err := n.Backup(ctx, failingWriter{}); err == nil {
		l.Error("Backup returned no error for a writer that failed")
	}
	must(n.SetAlarm(ctx, kv.Alarm{Member: n.Status().Member, Type: kv.AlarmNoSpace}, true))(l.T)
	l.waitFor(`concord_alarm{alarm="NOSPACE"}`, "etcd_debugging_server_alarms", "concord_backup_errors_total", "concord_backup_seconds", "concord_limit_hits_total")
	must(n.SetAlarm(ctx, kv.Alarm{Member: n.Status().Member, Type: kv.AlarmNoSpace}, false))(l.T)
	for ops := 4096; !l.nonZero["etcd_server_slow_apply_total"] && ops <= 1<<22; ops *= 2 {
		t := kv.Txn{}
		for i := range ops {
			t.Success = append(t.Success, kv.Op{Kind: kv.OpPut, Key: fmt.Appendf(nil, "many%d", i)})
		}
		must(n.Txn(ctx, t))(l.T)
		l.scrapeAll()
	}
}

// teams uses a part of a quota and violates a schema.
func teams(l *metricsWatcher) {
	n, ctx := concordtest.Start(l.T, 1, concord.Schemas(schema.Compile)).Node(0), l.Context()
	l.serve(n, server.Config{})
	must(n.Capabilities().Quotas.SetQuota(ctx, kv.QuotaChange{Prefix: "a/", MaxKeys: new(int64(2))}))(l.T)
	must(struct{}{}, n.Capabilities().Schemas.SetSchema(ctx, kv.Schema{Prefix: "a/", Document: `{"additionalProperties": false}`, Warn: true}))(l.T)
	must(n.Put(ctx, "a/b", "1"))(l.T)
	l.waitFor("concord_quota_used_ratio", "concord_schema_violations_total")
}

// failingWriter is a writer that always fails.
type failingWriter struct{}

func (failingWriter) Write([]byte) (int, error) { return 0, errors.New("write failed") }

// leases grants, renews, revokes and expires leases.
func leases(l *metricsWatcher, c *concordtest.Cluster) {
	n, ctx := c.Node(0), l.Context()
	grant := func() kv.LeaseID { return must(n.Grant(ctx, kv.Grant{TTL: time.Minute}))(l.T).ID }
	one, two := grant(), grant()
	must(n.Put(ctx, "leased", "x", kv.WithLease(one)))(l.T)
	must(n.Put(ctx, "mortal", "x", kv.WithTTL(time.Minute)))(l.T)
	must(n.KeepAlive(ctx, one))(l.T)
	must(n.Revoke(ctx, two))(l.T)
	l.waitFor("concord_leases", "concord_lease_keys", "concord_ttl_keys", "etcd_debugging_lease_revoked_total", "etcd_debugging_lease_renewed_total")
	c.Advance(2 * time.Minute)
	l.waitFor("concord_ttl_expired_keys_total", "etcd_debugging_server_lease_expired_total", `concord_lease_events_total{event="expired"}`)
}

// watch opens a watch that does not read its events for some time.
func watch(l *metricsWatcher, n *concord.Node) {
	ctx, cancel := context.WithCancel(l.Context())
	began, hold := make(chan struct{}), make(chan struct{})
	var watching sync.WaitGroup
	watching.Go(func() {
		var once sync.Once
		for batch, err := range n.Watch(ctx, kv.WatchRequest{Key: []byte("w"), End: []byte("x")}) {
			once.Do(func() { close(began) })
			if err != nil {
				return
			}
			if len(batch.Events) > 0 {
				<-hold
			}
		}
	})
	<-began
	for i := range 3000 {
		must(n.Put(ctx, fmt.Sprint("w", i), "x"))(l.T)
	}
	l.waitFor("concord_watches", "concord_watches_behind", "concord_watch_lag_revisions", "etcd_debugging_mvcc_slow_watcher_total")
	close(hold)
	l.waitFor("concord_watch_events_total", "concord_watch_lagging_total")
	cancel()
	watching.Wait()
	l.waitFor("concord_watch_cancelled_total")
}

// users logs in, with right and wrong passwords.
func users(l *metricsWatcher) {
	n, ctx := concordtest.Start(l.T, 1).Node(0), l.Context()
	base := l.serve(n, server.Config{})
	for _, user := range []string{"root", "alice"} {
		must(n.AddUser(ctx, kv.NewUser{Name: user, Password: "p"}))(l.T)
	}
	must(n.AddRole(ctx, "root"))(l.T)
	must(n.GrantRole(ctx, "root", "root"))(l.T)
	must(n.EnableAuth(ctx))(l.T)
	conn := dial(l.T, strings.TrimPrefix(base, "http://"), insecure.NewCredentials())
	auth := pb.NewAuthClient(conn)
	login := func(password string) {
		_, _ = auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: "alice", Password: password})
	}
	login("p")
	login("wrong")
	if _, err := n.Put(kv.WithCaller(ctx, kv.Caller{User: "alice", AuthRevision: n.Auth().Revision}), "a", "1"); err == nil {
		l.Error("alice wrote a key without permission")
	}
	if _, err := n.Put(kv.WithCaller(ctx, kv.Caller{User: "bob", AuthRevision: n.Auth().Revision}), "a", "1"); err == nil {
		l.Error("bob, who is not a user, wrote a key")
	}
	for _, decision := range []string{"login", "login_failed", "denied"} {
		l.waitFor(fmt.Sprintf("concord_auth_decisions_total{decision=%q}", decision))
	}
	done := make(chan struct{})
	var logins sync.WaitGroup
	logins.Go(func() {
		for {
			select {
			case <-done:
				return
			default:
				login("p")
			}
		}
	})
	l.waitFor("concord_auth_passwords_checking", "concord_auth_enabled")
	close(done)
	logins.Wait()
}

// open opens a member, serves it, and closes it after the test.
func (l *metricsWatcher) open(ctx context.Context, dir string, opts ...concord.Option) *concord.Node {
	l.Helper()
	n := must(concord.Open(ctx, dir, opts...))(l.T)
	l.Cleanup(func() { _ = n.Close() })
	l.serve(n, server.Config{})
	return n
}

// memory fills a member up to its memory limit.
func memory(l *metricsWatcher) {
	n := l.open(l.Context(), l.TempDir(), concord.MemoryLimit(64<<20))
	must(struct{}{}, n.Ready(l.Context()))(l.T)
	for i := 0; i < 4000; i++ {
		if _, err := n.Put(l.Context(), fmt.Sprint(i), strings.Repeat("x", 64<<10)); errors.Is(err, kv.ErrNoMemory) {
			break
		} else if err != nil {
			l.Fatal(err)
		}
	}
	l.waitFor("concord_memory_full", "concord_memory_limit_bytes", "concord_memory_used_bytes", "concord_limit_hits_total")
}

// searching starts a member whose seed address does not respond.
func searching(l *metricsWatcher) {
	nobody := must(net.Listen("tcp", "127.0.0.1:0"))(l.T)
	addr := nobody.Addr().String()
	must(struct{}{}, nobody.Close())(l.T)
	l.open(l.Context(), l.TempDir(), concord.Secret(concord.NewSecret()), concord.PeerListener(must(net.Listen("tcp", "127.0.0.1:0"))(l.T)),
		concord.Cluster("alone", concord.Size(1), concord.Join(addr), concord.NoMulticast(), concord.Gossip("127.0.0.1:0")))
	l.waitFor("concord_discovery_processes")
}

func expiringTokens(l *metricsWatcher) {
	n := concordtest.Start(l.T, 1).Node(0)
	l.serve(n, server.Config{})
	for i, ttl := byte(1), time.Second; ttl < time.Minute; i, ttl = i+1, ttl*11/10 { // one is always in its last tenth
		if _, _, err := n.CreateToken(l.Context(), kv.NewAccessToken{ID: kv.TokenID{i}, TTL: ttl}); err != nil {
			l.Fatal(err)
		}
	}
	l.waitFor("concord_auth_tokens_expiring")
}

// findings needs a real disk, because a simulated member does not examine itself.
func findings(l *metricsWatcher) {
	n := must(concord.Open(l.Context(), l.TempDir()))(l.T)
	l.Cleanup(func() { _ = n.Close() })
	l.serve(n, server.Config{})
	must(n.Capabilities().Alarms.SetAlarm(l.Context(), kv.Alarm{Type: kv.AlarmNoSpace}, true))(l.T)
	l.waitFor("concord_findings")
}
