package robustness

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/failpoint"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/scenarios"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest"
	"google.golang.org/grpc/health/grpc_health_v1"
)

var realEtcd = flag.String("etcd", "", "the program of etcd, for a control")

const (
	// minRate replaces etcd's 100 requests per second before the fault, which a shared machine does
	// not always reach.
	minRate = 10
	// calm is the time with traffic before and after the fault.
	calm = 2 * time.Second

	runLimit, validationLimit = 3 * time.Minute, 5 * time.Minute
)

// faults are those that need no fail points in the server.
var faults = []failpoint.Failpoint{
	failpoint.KillFailpoint, failpoint.BlackholePeerNetwork, failpoint.DelayPeerNetwork, failpoint.DropPeerNetwork, failpoint.MemberReplace,
}

func TestMain(m *testing.M) {
	e2e.InitFlags()
	if *realEtcd == "" {
		fmt.Fprintln(os.Stderr, "run 'make robustness', which builds the servers and isolates their fixed ports")
		os.Exit(2)
	}
	os.Exit(m.Run())
}

func TestConcord(t *testing.T) {
	for _, fault := range faults {
		for _, s := range scenarios.Exploratory(t) { // each call draws other settings
			if s.Cluster.ClusterSize == 1 && fault != failpoint.KillFailpoint {
				continue
			}
			t.Run(fault.Name()+"/"+s.Name, func(t *testing.T) { runAndCheck(t, s, fault) })
		}
	}
}

// outcome is the result of a run that has passed.
type outcome struct {
	cluster *e2e.EtcdProcessCluster // stopped
	reports []report.ClientReport
	writes  []model.EtcdRequest
}

func newLogger(t *testing.T) *zap.Logger { return zaptest.NewLogger(t, zaptest.Level(zap.InfoLevel)) }

// runAndCheck saves the data directories and the histories if the test fails.
func runAndCheck(t *testing.T, s scenarios.TestScenario, fault failpoint.Failpoint) outcome {
	cluster := startCluster(t, s)
	dir, err := os.MkdirTemp("", "concord-robustness-")
	must(t, err)
	saved, err := report.NewTestReport(newLogger(t), dir, report.ServerDataPaths(cluster), nil)
	must(t, err)
	t.Cleanup(func() {
		must(t, os.Remove(dir)) // Finalize creates it again if it is needed
		must(t, saved.Finalize(t.Failed(), false))
	})
	reports := runTraffic(t, cluster, s, fault)
	saved.SetClientReports(reports)
	stopCluster(cluster)

	writes, decided, err := rebuildWrites(reports)
	if err != nil {
		t.Error(err)
		decided = reports // the validator can still show where the history is not linearizable
	}
	result := check(t, s, decided, writes)
	saved.SetVisualizer(result.Linearization.Visualize)
	must(t, result.Error())
	for _, part := range []validate.Result{result.Linearization.Result, result.Watch, result.Serializable} {
		if part.Status != validate.Success { // a check that has not run is no error for the validator
			t.Fatal("the validator has omitted a check")
		}
	}
	return outcome{cluster: cluster, reports: decided, writes: writes}
}

func check(t *testing.T, s scenarios.TestScenario, reports []report.ClientReport, writes []model.EtcdRequest) validate.RobustnessResult {
	config := validate.Config{ExpectRevisionUnique: s.Traffic.ExpectUniqueRevision()}
	return validate.ValidateAndReturnVisualize(newLogger(t), config, reports, writes, validationLimit)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func startCluster(t *testing.T, s scenarios.TestScenario) *e2e.EtcdProcessCluster {
	s.Cluster.GoFailEnabled = false
	s.Cluster.Logger = newLogger(t)
	cluster, err := e2e.NewEtcdProcessCluster(t.Context(), t, e2e.WithConfig(&s.Cluster))
	must(t, err)
	t.Cleanup(func() { stopCluster(cluster) })
	must(t, awaitServing(t.Context(), cluster))
	return cluster
}

func stopCluster(cluster *e2e.EtcdProcessCluster) {
	for _, member := range cluster.Procs {
		if member.IsRunning() {
			_ = member.Kill() // it can have ended meanwhile
		}
	}
	_ = cluster.ConcurrentStop() // reports the kills
}

// runTraffic injects the fault while the clients work and watch, and compares the hashes of the
// members afterwards.
func runTraffic(t *testing.T, cluster *e2e.EtcdProcessCluster, s scenarios.TestScenario, fault failpoint.Failpoint) []report.ClientReport {
	must(t, failpoint.Validate(cluster, fault, s.Profile))
	log, ids, begin := newLogger(t), identity.NewIDProvider(), time.Now()
	workers, watchers := client.NewSet(ids, begin), client.NewSet(ids, begin)
	defer workers.Close()
	defer watchers.Close()
	var group sync.WaitGroup
	defer group.Wait()
	ctx, cancel := context.WithTimeout(t.Context(), runLimit)
	defer cancel()

	injected := make(chan report.FailpointInjection, 1)
	group.Go(func() {
		defer close(injected)
		time.Sleep(calm)
		result, err := failpoint.Inject(ctx, t, log, cluster, untilServing{fault}, begin, ids)
		if err != nil {
			t.Error(err)
			return
		}
		time.Sleep(calm)
		injected <- result.FailpointInjection
	})
	lastRevision := make(chan int64, 1)
	defer close(lastRevision) // also if the traffic ends the test
	group.Go(func() {
		watch := client.CollectClusterWatchEventsParam{
			Lg: log, Endpoints: cluster.EndpointsGRPC(), MaxRevisionChan: lastRevision, ClientSet: watchers,
		}
		if err := client.CollectClusterWatchEvents(ctx, watch); err != nil {
			t.Error(err)
		}
	})

	rates := *s.Profile.KeyValue
	rates.MinimalQPS = minRate
	s.Profile.KeyValue = &rates
	lastRevision <- report.OperationsMaxRevision(traffic.SimulateTraffic(ctx, t, log, cluster, s.Profile, s.Traffic, injected, workers))
	group.Wait()
	if err := client.CheckEndOfTestHashKV(ctx, cluster); err != nil {
		t.Error(err)
	}
	return slices.Concat(workers.Reports(), watchers.Reports())
}

// untilServing extends a fault until all members serve. Concord reports this only when a member has
// a leader, and etcd's tests ask only once.
type untilServing struct{ failpoint.Failpoint }

func (f untilServing) Inject(
	ctx context.Context, t *testing.T, log *zap.Logger, cluster *e2e.EtcdProcessCluster, begin time.Time, ids identity.Provider,
) ([]report.ClientReport, error) {
	reports, err := f.Failpoint.Inject(ctx, t, log, cluster, begin, ids)
	if err != nil {
		return nil, err
	}
	return reports, awaitServing(ctx, cluster)
}

func awaitServing(ctx context.Context, cluster *e2e.EtcdProcessCluster) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for _, endpoint := range cluster.EndpointsGRPC() {
		for err := checkServing(ctx, endpoint); err != nil; err = checkServing(ctx, endpoint) {
			select {
			case <-ctx.Done():
				return fmt.Errorf("wait for %s: %w", endpoint, err)
			case <-time.After(50 * time.Millisecond):
			}
		}
	}
	return nil
}

func checkServing(ctx context.Context, endpoint string) error {
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop()})
	if err != nil {
		return err
	}
	defer c.Close()
	health, err := grpc_health_v1.NewHealthClient(c.ActiveConnection()).Check(ctx, new(grpc_health_v1.HealthCheckRequest))
	if err == nil && health.Status != grpc_health_v1.HealthCheckResponse_SERVING {
		return errors.New("the member does not serve")
	}
	return err
}
