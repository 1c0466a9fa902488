package replica

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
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
