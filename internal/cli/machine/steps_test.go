package machine

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/setup"
	"github.com/concord-kv/concord/internal/setup/invitation"
	"github.com/concord-kv/concord/kv"
)

func TestSteps(t *testing.T) {
	token := func(cluster kv.ClusterID) *invitation.Token {
		return new(invitation.NewToken(invitation.Target{Cluster: cluster}, nil, time.Time{}, 1))
	}
	used := token(1)
	first, joined := setup.State{First: true}, setup.State{JoinToken: tokenDigest(used)}
	restored := setup.State{First: true, Backup: "b", Selection: "--at 1h"}
	const repeat, interrupted, other = "[check flags check stopped", "an interrupted command", "belongs to another cluster"
	const resume, again = repeat + "]", "[check stopped create cluster]"
	for name, c := range map[string]struct {
		state   setup.State
		request request
		want    [4]string // by phase; empty if the phase cannot occur
	}{
		"init":               {first, request{}, [4]string{"[create cluster]", repeat + " create data]", resume, resume}},
		"init after join":    {joined, request{}, [4]string{2: "has joined", "has joined"}},
		"init after restore": {restored, request{}, [4]string{1: `--restore "b" --at 1h;`, interrupted, resume}},
		"restore after init": {first, request{backup: "b"}, [4]string{"[create cluster]", interrupted, interrupted, again}},
		"restore after join": {joined, request{backup: "b"}, [4]string{2: "has joined", again}},
		"same restore":       {restored, request{nil, "b", "--at 1h"}, [4]string{1: " create data]", resume, repeat + " check restored]"}},
		"other time":         {restored, request{nil, "b", "--at 2h"}, [4]string{1: interrupted, interrupted, again}},
		"same token":         {joined, request{token: used}, [4]string{"[receive keys]", "", resume, resume}},
		"new token":          {joined, request{token: token(1)}, [4]string{2: resume, repeat + " renew keys]"}},
		"join after init":    {first, request{token: used}, [4]string{1: interrupted, resume, repeat + " renew keys]"}},
		"other cluster":      {joined, request{token: token(2)}, [4]string{2: other, other}},
	} {
		noData, noFiles, complete := c.state, c.state, c.state
		noData.Pending, noFiles.Pending = new(setup.Pending), new(setup.Pending)
		noFiles.ClusterID, complete.ClusterID = used.Cluster.String(), used.Cluster.String()
		for phase, state := range []*setup.State{nil, &noData, &noFiles, &complete} {
			if got := fmt.Sprint(c.request.steps(setup.Layout{}, state)); !strings.Contains(got, c.want[phase]) {
				t.Errorf("%s in phase %d: got %s, want %s", name, phase, got, c.want[phase])
			}
		}
	}
}

func TestJoinWaitsForTheLinksOfNewVoters(t *testing.T) {
	for _, c := range []struct {
		survives       int
		answered, want bool
	}{{0, true, true}, {1, true, false}, {0, false, false}} {
		var m started
		m.status.Health.Voters, m.status.Health.Survives = 3, c.survives
		m.status.Members = []client.MemberStatus{{Answered: true}, {Answered: true}, {Answered: c.answered}}
		if got := m.awaitsLinks(); got != c.want {
			t.Errorf("%+v: waits = %v", c, got)
		}
	}
}
