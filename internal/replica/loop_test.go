package replica

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/replica/core"
)

// The log output contains one line per leader at info level.
func TestLeadersAreLogged(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	r := &Replica{cfg: Config{Logger: slog.New(slog.NewTextHandler(&out, nil))}}
	states := []State{
		{Term: 1},
		{Term: 1, Role: PreCandidate},
		{Term: 2, Role: Candidate},
		{Term: 2, Role: Leader, Leader: 0xab},
		{Term: 2},
		{Term: 3, Leader: 0xcd},
		{Term: 4, Leader: 0xcd},
	}
	for i := 1; i < len(states); i++ {
		r.logRole(&states[i-1], &states[i])
	}
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	want := []string{
		`msg="leader elected" leader=ab term=2 role=leader reason="no leader was known"`,
		`msg="leader elected" leader=cd term=3 role=follower`,
		`msg="leader elected" leader=cd term=4 role=follower`,
	}
	if len(lines) != len(want) {
		t.Fatalf("%d lines were logged, want %d:\n%s", len(lines), len(want), out.String())
	}
	for i, line := range lines {
		if !strings.HasSuffix(line, want[i]) {
			t.Errorf("line %d is %q, want the end %q", i+1, line, want[i])
		}
	}
}

// idleReplica returns a replica that does not run, and cannot reach any member.
func idleReplica(t *testing.T, cfg Config) *Replica {
	t.Helper()
	n := newTestCluster(t, Options{}).add(1)
	cfg.ID, cfg.Machine, cfg.Log, cfg.Snapshots, cfg.Transport = n.id, n.machine, n.log, n.snaps, n
	r, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestEachProblemIsLoggedOnce(t *testing.T) {
	t.Parallel()
	for want, s := range map[string]State{
		"no leader":                     {Leaderless: true},
		"disk stalled":                  {DiskStalled: true},
		"leadership given up":           {Resigned: 1},
		"cannot reach all voters":       {Yielded: 1},
		"starting a new term":           {Renewed: 1},
		"acknowledged writes were lost": {LostIndex: 1},
		"disk too slow":                 {SlowWrite: 1},
		"lacks the memory":              {Paused: true},
	} {
		var out bytes.Buffer
		r := idleReplica(t, Config{Logger: slog.New(slog.NewTextHandler(&out, nil))})
		out.Reset()
		for range 3 {
			s.Commit++
			r.publishState(s)
		}
		if got := out.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, want) {
			t.Errorf("the log output is %q, want one line with %q", got, want)
		}
	}
}

func TestStateChangesAreAnnounced(t *testing.T) {
	t.Parallel()
	type announcement struct{ observer, channel bool }
	for name, c := range map[string]struct {
		state State
		want  announcement
	}{
		"term":         {State{Term: 1}, announcement{observer: true, channel: true}},
		"leader":       {State{Leader: 2}, announcement{observer: true, channel: true}},
		"role":         {State{Role: PreCandidate}, announcement{observer: true, channel: true}},
		"no leader":    {State{Leaderless: true}, announcement{observer: true}},
		"stalled disk": {State{DiskStalled: true}, announcement{observer: true}},
		"lost writes":  {State{LostIndex: 1}, announcement{channel: true}},
		"commit index": {State{Commit: 1}, announcement{}},
	} {
		var got announcement
		r := idleReplica(t, Config{Observer: Observer{StateChanged: func(State) { got.observer = true }}})
		r.state.Store(&State{})
		changed := r.Changed()
		r.publishState(c.state)
		select {
		case <-changed:
			got.channel = true
		default:
		}
		if got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

// Control messages need no report, because the core repeats them anyway.
func TestDroppedAppendIsReportedToTheCore(t *testing.T) {
	t.Parallel()
	r := idleReplica(t, Config{})
	r.dispatch(core.Output{Messages: []core.Message{{To: 2, Channel: transport.Control}, {To: 3, Channel: transport.Append}}})
	got := r.inbox.take(nil)
	if len(got) != 1 || got[0].Kind != core.InputUnreachable || got[0].Peer != 3 {
		t.Errorf("the core gets %+v, want only that member 3 is unreachable", got)
	}
}

// Nothing empties the inbox after Run, so it would grow without a limit.
func TestStoppedReplicaDropsMessages(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 1, Options{})
		n := c.leader()
		c.stop()
		n.Receive(2, transport.Append, []byte("late"))
		for _, in := range n.inbox.take(nil) {
			if in.Kind == core.InputMessage {
				t.Errorf("the message %q was queued", in.Payload)
			}
		}
	})
}
