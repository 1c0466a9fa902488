package simulator

import (
	"fmt"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/storage/start"
	"github.com/concord-kv/concord/kv"
)

type runSettings struct {
	members   int
	level     uint32 // feature level at the start
	crashes   timedCrashes
	election  time.Duration
	tick      time.Duration
	replica   replicaSettings
	disk      diskSettings
	network   networkSettings
	applyTime time.Duration // mean time to apply an entry
	clockSkew float64       // relative error of the members' clocks: they run at 1 ± clockSkew
	workload  workloadSettings
	autopilot autopilotSettings
	start     start.Options
}

// replicaSettings contains the size limits of the replica. Many are unrealistically small, so that
// rare code paths run often ("buggify": Zhou et al., "FoundationDB: A Distributed Unbundled
// Transactional Key Value Store", SIGMOD 2021).
type replicaSettings struct {
	snapshotBytes int64 // size of new log data that triggers a snapshot
	catchUpBytes  int64 // maximum size of the log entries that are retained for slow followers
	messageBytes  int   // maximum size of the entries in a message
	entryBytes    int   // maximum size of an entry
	cacheBytes    int64 // size of the cache of recent entries
	segmentBytes  int64 // maximum size of a log segment
	readLease     bool
}

type workloadSettings struct {
	clients, keys   int
	pause           time.Duration
	watchers        int
	leaseHolders    int
	valueBytes      int
	timeout         time.Duration
	compactInterval time.Duration // mean time between compactions; 0 disables them
	authInterval    time.Duration // mean time between changes of users, roles and tokens; 0 disables them
	weights         [actions]int
	readLevels      []kv.ReadLevel
}

func drawSettings(o *Options, r random) runSettings {
	set := runSettings{members: o.Members}
	if set.members == 0 {
		set.members = pick(r, 1, 3, 3, 3, 3, 5)
	}
	set.election = pick(r, 300*time.Millisecond, time.Second)
	set.tick = set.election / 10
	set.clockSkew = pick(r, 0, 0, 0.0001, 0.01, 0.05)
	set.applyTime = pick(r, 0, 10*time.Microsecond, 10*time.Microsecond, time.Millisecond, 5*time.Millisecond)
	set.network = networkSettings{
		latency:       r.logUniform(20*time.Microsecond, set.election/20),
		minLatency:    20 * time.Microsecond,
		dropRate:      pick(r, 0, 0, 0.001, 0.01, 0.1),
		duplicateRate: pick(r, 0, 0, 0.001, 0.05),
		slowRate:      pick(r, 0, 0, 0.001, 0.02),
		bandwidth:     pick(r, 0, 1e6, 1e8),
		queue:         pick(r, 16, 256, 4096),
	}
	set.disk = diskSettings{
		writeTime: r.logUniform(50*time.Microsecond, 5*time.Millisecond),
		slowRate:  pick(r, 0, 0, 0.001, 0.02),
	}
	set.replica = replicaSettings{
		snapshotBytes: pick[int64](r, 1<<10, 16<<10, 64<<10, 64<<20),
		catchUpBytes:  pick[int64](r, 1, 500, 16<<10, 0),
		messageBytes:  pick(r, 64, 1024, 256<<10),
		entryBytes:    pick(r, 64, 1024, 1<<20),
		cacheBytes:    pick[int64](r, 1, 4096, 1<<20),
		segmentBytes:  pick[int64](r, 4<<10, 64<<10, 1<<20),
		readLease:     r.chance(0.4),
	}
	set.workload = drawWorkload(r)
	if o.Seed%2 == 1 && o.Bug == nil {
		set.workload.authInterval = set.election // short, so that many writes run during a change
	}
	return set
}

func drawWorkload(r random) workloadSettings {
	set := workloadSettings{
		clients:         pick(r, 2, 5, 10),
		keys:            pick(r, 2, 5, 20),
		pause:           r.logUniform(5*time.Millisecond, 200*time.Millisecond),
		watchers:        pick(r, 0, 2, 5),
		leaseHolders:    pick(r, 0, 2, 5),
		valueBytes:      pick(r, 0, 0, 100, 1000),
		timeout:         pick(r, 300*time.Millisecond, time.Second, 5*time.Second),
		compactInterval: pick(r, 0, time.Second, 10*time.Second),
		readLevels:      pick(r, []kv.ReadLevel{kv.Strong}, []kv.ReadLevel{kv.Strong, kv.Leader, kv.Eventual}, []kv.ReadLevel{kv.Leader}),
	}
	for i := range set.weights {
		set.weights[i] = pick(r, 0, 1, 1, 3)
	}
	set.weights[actGet] = max(set.weights[actGet], 2)
	set.weights[actPut] = max(set.weights[actPut], 2)
	return set
}

func (set *runSettings) String() string {
	return fmt.Sprintf("members=%d level=%d crashes=%+v election=%v skew=%g apply=%v "+
		"net=%+v disk=%+v replica=%+v workload=%+v autopilot=%+v start=%+v",
		set.members, set.level, set.crashes, set.election, set.clockSkew, set.applyTime,
		set.network, set.disk, set.replica, set.workload, set.autopilot, set.start)
}

// autopilotSettings configures the autopilot, which manages the cluster membership. If the
// autopilot is disabled, the simulator changes the membership at random (the fault "conf-change").
type autopilotSettings struct {
	enabled     bool
	deadAfter   time.Duration
	removeAfter time.Duration
	shape       *shapeSettings // nil without Options.Shape
}

func (set *runSettings) drawAutopilot(o *Options) {
	r := newRandom(o.Seed, "steward")
	set.autopilot.enabled = o.Bug == nil && (r.chance(0.5) || slices.ContainsFunc(membershipFaults(r), func(f fault) bool { return slices.Contains(o.Faults, f.name) }))
	set.autopilot.deadAfter = time.Duration(3+r.IntN(4)) * set.election
	set.autopilot.removeAfter = pick[time.Duration](r, 1, 2) * set.autopilot.deadAfter
}
