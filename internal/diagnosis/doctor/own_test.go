package doctor

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/kv"
)

func TestLowMemoryIsAFindingUnlessItCanBeFreed(t *testing.T) {
	for name, c := range map[string]struct {
		report kv.MemberReport
		old    int64
		want   int
	}{
		"low":           {report: kv.MemberReport{MemoryLimit: 100, MemoryUsed: 81}, want: 1},
		"enough":        {report: kv.MemberReport{MemoryLimit: 100, MemoryUsed: 80}},
		"old revisions": {report: kv.MemberReport{MemoryLimit: 100, MemoryUsed: 85}, old: 20},
		"full":          {report: kv.MemberReport{MemoryLimit: 100, MemoryUsed: 90, MemoryFull: true}},
		"no limit":      {report: kv.MemberReport{MemoryUsed: 81}},
	} {
		e := &ownExamination{Doctor: new(Doctor)}
		e.checkMemory(&c.report, c.old)
		if len(e.all) != c.want {
			t.Errorf("%s: got %v, want %d findings", name, e.all, c.want)
		}
	}
}

func TestCPULimit(t *testing.T) {
	for groups, dir := range map[string]string{"0::/a/b": "a", "3:cpuset:/\n2:cpu,cpuacct:/docker/c": "cpu,cpuacct"} {
		for throttled, want := range map[int]string{4: "", 16: "throttles it in 80 %"} {
			e := newExamination()
			for i := range 2 {
				e.checkQuota(readQuota(fstest.MapFS{
					"proc/self/cgroup":                   {Data: []byte(groups)},
					"sys/fs/cgroup/" + dir + "/cpu.stat": {Data: fmt.Appendf(nil, "nr_periods %d\nnr_throttled %d\n", 900+20*i, 900+throttled*i)},
				}))
			}
			checkFound(t, e.all, want)
		}
	}
}

// A member that has just stopped cleanly is only an info, so this check must also see slow loops.
func TestLoopOfCleanRestarts(t *testing.T) {
	for _, pause := range []time.Duration{time.Second, 3 * time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			e := newExamination()
			for _, want := range []string{"", "", "", "started 4 times"} {
				time.Sleep(pause)
				e.addEvent("member starts", "", false)
				e.checkRestarts(time.Minute)
				e.checkRestarts(time.Second)
				checkFound(t, e.all, want)
			}
		})
	}
}

func TestRefusedJoin(t *testing.T) {
	for err, want := range map[error]string{nil: "", kv.ErrNoLeader: "", kv.ErrMemberExists: "refused the new member n4"} {
		e, m := newExamination(), kv.Member{ID: 4, Name: "n4"}
		e.NoteJoin(m, err)
		e.checkJoin([]kv.Member{m})
		e.checkJoin(nil)
		checkFound(t, e.all, want)
	}
}

func TestDiskFaultsKeepTheirCause(t *testing.T) {
	e := newExamination()
	e.Logger(slog.New(slog.DiscardHandler)).Error(logged.Unwritable, "error", "read-only")
	wrong := []kv.Condition{{Name: "disk_space"}, {Name: "disk_writes", Minor: true}, {Name: "disk_writes"}}
	e.explainDisk(wrong, func() bool { return true })
	if !strings.Contains(wrong[0].Reason, "inode") || !strings.Contains(wrong[1].Reason, "read-only") || wrong[2].Reason != "" {
		t.Errorf("got %+v", wrong)
	}
	checkFound(t, e.warnings.findings("n1"), "")
}

func TestSlowRequestsNameTheCPUAndTheLoad(t *testing.T) {
	e := newExamination()
	e.timerDelay.Store(int64(time.Second))
	e.add("slow_requests", "", "", "slow")
	e.explainDelays()
	checkFound(t, e.all, "on n1, the process lacks CPU time")
	for rate, want := range map[float64]bool{10: false, 5000: true} {
		var f kv.Finding
		explainLoad(&f, []kv.CallerUsage{{Name: "web", RequestRate: rate}})
		if strings.Contains(f.Evidence, "web") != want {
			t.Errorf("at the rate %v: got %q", rate, f.Evidence)
		}
	}
}

func TestSecondCrashRemainsAFinding(t *testing.T) {
	e := newExamination()
	e.crashed = true
	for _, want := range []string{"", "2 times within an hour"} {
		e.checkCrash(time.Second)
		e.setCurrent(e.all)
		e.all = nil
		e.checkCrash(untilNoticed)
		e.checkCrash(time.Minute)
		checkFound(t, e.all, want)
		if want != "" && len(e.all) > 0 && e.all[0].Ended == 0 {
			t.Error("the crash ranks as a current problem")
		}
		e.setCurrent(nil)
	}
}
