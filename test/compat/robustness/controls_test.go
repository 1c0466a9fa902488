package robustness

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.etcd.io/etcd/tests/v3/robustness/failpoint"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/scenarios"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
)

func scenario(t *testing.T, name string) scenarios.TestScenario {
	all := scenarios.Exploratory(t)
	i := slices.IndexFunc(all, func(s scenarios.TestScenario) bool { return s.Name == name })
	if i < 0 {
		t.Fatalf("etcd has no scenario %s", name)
	}
	return all[i]
}

func TestRebuiltWritesEqualTheWALOfEtcd(t *testing.T) {
	concord := e2e.BinPath.Etcd
	e2e.BinPath.Etcd = *realEtcd
	defer func() { e2e.BinPath.Etcd = concord }()
	for _, name := range []string{"EtcdTrafficDeleteLeases/ClusterOfSize3", "KubernetesLowTraffic/ClusterOfSize3"} {
		t.Run(name, func(t *testing.T) {
			run := runAndCheck(t, scenario(t, name), failpoint.KillFailpoint)
			stored, err := report.PersistedRequestsCluster(newLogger(t), run.cluster)
			must(t, err)
			want := model.NewReplay(stored).Events
			if diff := cmp.Diff(want, model.NewReplay(run.writes).Events); diff != "" || len(want) == 0 {
				t.Errorf("the rebuilt writes do not make the %d events of the WAL:\n%s", len(want), diff)
			}
		})
	}
}

// Each falsification changes one response of a history that has passed.
func TestFalsifiedHistoriesFail(t *testing.T) {
	s := scenario(t, "EtcdTrafficDeleteLeases/ClusterOfSize1")
	run := runAndCheck(t, s, failpoint.KillFailpoint)
	for name, c := range map[string]struct {
		falsify func([]report.ClientReport) bool
		verdict func(validate.RobustnessResult) validate.Result
	}{
		"wrong read":     {changeRead(true), func(r validate.RobustnessResult) validate.Result { return r.Linearization.Result }},
		"wrong old read": {changeRead(false), func(r validate.RobustnessResult) validate.Result { return r.Serializable }},
		"missing event":  {dropEvents, func(r validate.RobustnessResult) validate.Result { return r.Watch }},
	} {
		t.Run(name, func(t *testing.T) {
			reports := slices.Clone(run.reports)
			for i := range reports {
				reports[i].KeyValue = slices.Clone(reports[i].KeyValue)
				reports[i].Watch = slices.Clone(reports[i].Watch)
			}
			if !c.falsify(reports) {
				t.Fatal("the history has no such response")
			}
			if got := c.verdict(check(t, s, reports, run.writes)); got.Status != validate.Failure {
				t.Errorf("the verdict is %q", got)
			}
		})
	}
}

// changeRead changes a value in a read of the latest or of an older revision.
func changeRead(latest bool) func([]report.ClientReport) bool {
	return func(reports []report.ClientReport) bool {
		for _, op := range operationsOf(reports) {
			found := op.response.Range
			if found == nil || len(found.KVs) == 0 {
				continue
			}
			old := !op.readsLatest() && op.request.Range.Revision < op.response.Revision
			if latest && !op.readsLatest() || !latest && !old {
				continue
			}
			op.response.Range = &model.RangeResponse{KVs: slices.Clone(found.KVs), Count: found.Count}
			op.response.Range.KVs[0].Value = model.ToValueOrHash("never written")
			op.Output = op.response
			return true
		}
		return false
	}
}

// dropEvents removes a response between two other responses with events.
func dropEvents(reports []report.ClientReport) bool {
	for _, r := range reports {
		for i, watch := range r.Watch {
			withEvents := slices.DeleteFunc(slices.Clone(watch.Responses), func(r model.WatchResponse) bool { return len(r.Events) == 0 })
			if len(withEvents) >= 3 {
				r.Watch[i].Responses = slices.Delete(withEvents, 1, 2)
				return true
			}
		}
	}
	return false
}
