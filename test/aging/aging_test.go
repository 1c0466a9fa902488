package aging

import (
	"cmp"
	"flag"
	"runtime"
	"runtime/debug"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

var (
	hours        = flag.Int("aging.hours", 3, "virtual hours of TestAging")
	scenarioName = flag.String("aging.scenario", "hourly", "settings of TestAging: defaults, hourly or etcd")
	heartbeat    = flag.Duration("aging.heartbeat", 0, "replaces the heartbeat interval of the scenario")
	seed         = flag.Uint64("aging.seed", 1, "seed of the load")
)

const (
	day = 24 * time.Hour
	// checkInterval is the time between two runs of the checkers.
	checkInterval = 10 * time.Minute
)

// scenario contains the settings of a cluster.
type scenario struct {
	retention, removeAfter, historyAge time.Duration
	// heartbeat is a tenth of the election timeout, or 0 for the default.
	heartbeat time.Duration
	// likeEtcd selects the compaction and the storage quota of 'concord etcd'.
	likeEtcd bool
	backups  kv.BackupSchedule
}

func scenarios() map[string]scenario {
	defaults := scenario{retention: 10 * time.Minute, removeAfter: 3 * day, historyAge: 30 * day, backups: kv.DefaultBackupSchedule()}

	hourly := scenario{retention: time.Hour, removeAfter: time.Hour, historyAge: time.Hour, backups: defaults.backups}
	hourly.heartbeat = time.Second
	hourly.backups.Interval = time.Hour
	hourly.backups.KeepAll = time.Hour

	etcd := scenario{retention: time.Hour, removeAfter: day / 2, historyAge: day / 2, likeEtcd: true, backups: hourly.backups}
	etcd.heartbeat = time.Second
	etcd.backups.KeepAll = day / 2
	return map[string]scenario{"defaults": defaults, "hourly": hourly, "etcd": etcd}
}

func (s scenario) change(settings *concord.Settings) {
	settings.RemoveAfter = s.removeAfter
	if !s.likeEtcd {
		settings.Retention = s.retention
	}
}

// TestAging is the program behind 'make campaign SUITE=aging'.
func TestAging(t *testing.T) {
	need.Long(t)
	s, known := scenarios()[*scenarioName]
	if !known {
		t.Fatalf("unknown scenario %q", *scenarioName)
	}
	s.heartbeat = cmp.Or(*heartbeat, s.heartbeat)
	total := time.Duration(*hours) * time.Hour
	t.Logf("scenario %s, seed %d", *scenarioName, *seed)
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // in a bubble, a second thread only costs CPU time
	defer debug.SetGCPercent(debug.SetGCPercent(200))
	runtime.MemProfileRate = profileRate
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, s)
		l := startLoad(c)
		var samples []sample
		for age := checkInterval; age <= total && !t.Failed(); age += checkInterval {
			time.Sleep(age - c.age())
			samples = append(samples, c.measure())
			l.checkEffects()
			if age%time.Hour == 0 {
				t.Logf("after %v: %v", age, samples[len(samples)-1])
			}
		}
		if !t.Failed() {
			c.must("check the growth", checkGrowth(samples, int(s.backups.Interval/checkInterval)))
		}
	})
}
