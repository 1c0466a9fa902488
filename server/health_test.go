package server_test

import (
	"context"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/poll"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// conditionCluster is a member with two conditions that a test can set.
type conditionCluster struct {
	testCluster
	noLeader, diskFull atomic.Bool
}

func (p *conditionCluster) Conditions() []kv.Condition {
	lost, full := kv.Condition{Name: "leader", Next: "start the others"}, kv.Condition{Name: "disk_space", Next: "free some", Minor: true}
	if p.noLeader.Load() {
		lost.Reason = "no leader for 4s"
	}
	if p.diskFull.Load() {
		full.Reason = "the disk is full"
	}
	return []kv.Condition{lost, full}
}

func newConditionCluster() *conditionCluster {
	p := new(conditionCluster)
	p.leader.Store(1)
	return p
}

const etcdChecksOK = "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\n[+]non_learner ok\n[+]running ok\n"

// TestReadyzConditions checks the health pages while the conditions of a member change.
func TestReadyzConditions(t *testing.T) {
	t.Parallel()
	p := newConditionCluster()
	addrs, _ := start(t, kvtest.NewModel(kv.Limits{}), p, server.Config{})
	base := "http://" + addrs[0].String()
	for _, c := range []struct {
		gone, full bool
		path       string
		code       int
		body       string
	}{
		{false, false, "/readyz?verbose", 200, etcdChecksOK + "[+]leader ok\n[+]disk_space ok\nok\n"},
		{false, true, "/readyz", 200, "ok\n"},
		{false, true, "/readyz?verbose", 200, etcdChecksOK + "[+]leader ok\n[!]disk_space ok, but: the disk is full; next: free some\nok\n"},
		{true, false, "/readyz", 503, etcdChecksOK + "[-]leader failed: no leader for 4s; next: start the others\n[+]disk_space ok\n\n"},
		{true, false, "/readyz/leader", 503, "[-]leader failed: no leader for 4s; next: start the others\n\n"},
		{true, true, "/readyz?exclude=leader", 200, "ok\n"},
		{true, false, "/readyz/disk_space", 200, "ok\n"},
		{true, true, "/livez?verbose", 200, "[+]serializable_read ok\nok\n"},
	} {
		p.noLeader.Store(c.gone)
		p.diskFull.Store(c.full)
		if code, body := fetch(t, new(http.Client), base+c.path); code != c.code || body != c.body {
			t.Errorf("%+v: %d %q", c, code, body)
		}
	}
}

// alarmCluster is a member with one alarm.
type alarmCluster struct {
	testCluster
	alarm kv.Alarm
}

func (a *alarmCluster) Alarms() []kv.Alarm { return []kv.Alarm{a.alarm} }

// TestReadyzAlarms checks the health pages while an alarm is active. Only the
// member with the data mismatch alarm is not ready.
func TestReadyzAlarms(t *testing.T) {
	t.Parallel()
	const rest = "[+]serializable_read ok\n[+]linearizable_read ok\n[+]non_learner ok\n[+]running ok\n"
	for _, c := range []struct {
		alarm  kv.Alarm
		code   int
		body   string
		health int
	}{
		{kv.Alarm{Member: 1, Type: kv.AlarmDataMismatch}, 503, "[-]data_corruption failed: the state of this member differs from the majority; it does not serve requests; next: restart this member with 'concord serve --rejoin'\n" + rest + "\n", 503},
		{kv.Alarm{Member: 2, Type: kv.AlarmDataMismatch}, 200, etcdChecksOK + "ok\n", 200},
		{kv.Alarm{Type: kv.AlarmCorrupt}, 503, "[-]data_corruption failed: alarm activated: CORRUPT\n" + rest + "\n", 503},
		{kv.Alarm{Member: 1, Type: kv.AlarmNoSpace}, 200, etcdChecksOK + "ok\n", 503},
	} {
		a := &alarmCluster{alarm: c.alarm}
		a.leader.Store(1)
		addrs, stop := start(t, kvtest.NewModel(kv.Limits{}), a, server.Config{})
		base := "http://" + addrs[0].String()
		if code, body := fetch(t, new(http.Client), base+"/readyz?verbose"); code != c.code || body != c.body {
			t.Errorf("%v: %d %q", c.alarm, code, body)
		}
		if code, body := fetch(t, new(http.Client), base+"/health"); code != c.health {
			t.Errorf("%v: /health returned %d %q", c.alarm, code, body)
		}
		stop()
	}
}

// The member rejects reads during these alarms, also after a restart. A supervisor must not restart
// it for that.
func TestLivezWithDifferentData(t *testing.T) {
	t.Parallel()
	for _, kind := range []kv.AlarmType{kv.AlarmCorrupt, kv.AlarmDataMismatch} {
		n := concordtest.Start(t, 1).Node(0)
		addrs, _ := start(t, n, n, server.Config{})
		alarm := kv.Alarm{Type: kind}
		if kind == kv.AlarmDataMismatch {
			alarm.Member = n.Status().Member
		}
		if _, err := n.SetAlarm(t.Context(), alarm, true); err != nil {
			t.Fatal(err)
		}
		poll.Until(t, "the member rejects reads", func() bool {
			_, err := n.Range(t.Context(), kv.Range{Key: []byte("k"), Level: kv.Eventual})
			return err != nil
		})
		if code, body := fetch(t, new(http.Client), "http://"+addrs[0].String()+"/livez"); code != http.StatusOK {
			t.Errorf("%v: /livez returned %d %q", kind, code, body)
		}
	}
}

// TestGRPCHealthFollowsReadyz checks that gRPC's health service reports the
// status of /readyz, for single requests and watches, until the server stops.
func TestGRPCHealthFollowsReadyz(t *testing.T) { virtual.Run(t, testGRPCHealthFollowsReadyz) }

func testGRPCHealthFollowsReadyz(t *testing.T) {
	p := newConditionCluster()
	addrs, stop := start(t, kvtest.NewModel(kv.Limits{}), p, server.Config{})
	h := healthpb.NewHealthClient(dial(t, addrs[0].String(), insecure.NewCredentials()))
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	expect := func(service string, want healthpb.HealthCheckResponse_ServingStatus) {
		t.Helper()
		if got, err := h.Check(ctx, &healthpb.HealthCheckRequest{Service: service}); err != nil || got.Status != want {
			t.Errorf("%q: %v, %v", service, got, err)
		}
	}
	watch, err := h.Watch(ctx, &healthpb.HealthCheckRequest{Service: "etcdserverpb.KV"})
	if err != nil {
		t.Fatal(err)
	}
	await := func(want healthpb.HealthCheckResponse_ServingStatus) {
		t.Helper()
		for {
			got, err := watch.Recv()
			if err != nil {
				t.Fatalf("waiting for %v: %v", want, err)
			}
			if got.Status == want {
				return
			}
		}
	}
	serving, notServing := healthpb.HealthCheckResponse_SERVING, healthpb.HealthCheckResponse_NOT_SERVING
	await(serving)
	p.noLeader.Store(true)
	for service, want := range map[string]healthpb.HealthCheckResponse_ServingStatus{
		"": notServing, "etcdserverpb.KV": notServing, "v3lockpb.Lock": notServing, "grpc.health.v1.Health": serving,
	} {
		expect(service, want)
	}
	await(notServing)
	if _, err := h.Check(ctx, &healthpb.HealthCheckRequest{Service: "nothing"}); status.Code(err) != codes.NotFound {
		t.Errorf("status of an unknown service: %v, want NotFound", err)
	}
	p.noLeader.Store(false)
	await(serving) // without a request: the server checks periodically
	list, err := h.List(ctx, &healthpb.HealthListRequest{})
	if err != nil || len(list.Statuses) < 10 {
		t.Errorf("list: %v, %v", list, err)
	}
	go stop()
	await(notServing)
}
