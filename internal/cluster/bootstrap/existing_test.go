package bootstrap

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// A process that may form a cluster alone knows one other address.
func TestWaitForOtherAddress(t *testing.T) {
	refused := errors.New("connection refused")
	for name, tc := range map[string]struct {
		first, later error // the results in the first minute, and afterwards
		formsAfter   time.Duration
		reason       string
	}{
		"closed":   {first: refused},
		"silent":   {first: context.DeadlineExceeded, formsAfter: 8 * time.Second, reason: "other has not responded"},
		"starting": {first: ErrStarting, later: refused, formsAfter: 66 * time.Second, reason: "other is starting"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				var reasons []string
				b, err := New(Config{
					Settings: Settings{Name: "a", Expect: 1, Addrs: []string{"a"}, Timeouts: Timeouts{Search: -1}},
					Record:   Record{ID: 1}, Store: &fakeStore{},
					OnWaiting: func(reason string) { reasons = append(reasons, reason) },
					Client: clientFunc(func(context.Context, string, []byte) ([]byte, error) {
						if time.Since(began) < time.Minute {
							return nil, tc.first
						}
						return nil, tc.later
					}),
				})
				if err != nil {
					t.Fatal(err)
				}
				b.AddAddrs("other")
				_, err = b.Run(t.Context())
				if took := time.Since(began); err != nil || took < tc.formsAfter || took > tc.formsAfter+3*time.Second {
					t.Errorf("formed after %v (error: %v), want about %v", took, err, tc.formsAfter)
				}
				if tc.reason != "" && !slices.ContainsFunc(reasons, func(r string) bool { return strings.Contains(r, tc.reason) }) {
					t.Errorf("reasons %q, want %q", reasons, tc.reason)
				}
			})
		})
	}
}

// One founder that has a sign of a cluster is enough, whatever its role.
func TestNoStepWhileClusterMayExist(t *testing.T) {
	a := newMachineWithoutList(t, 2, "a", Record{ID: 1})
	b := newMachineWithoutList(t, 2, "b", Record{ID: 2})
	a.Step(Input{})
	var now time.Duration
	for _, step := range []struct {
		m, from *Machine
		want    Phase
	}{{a, b, Proposed}, {b, a, Promised}, {a, b, Formed}} {
		for _, mayExist := range []bool{true, false} {
			now += time.Second
			step.m.Step(Input{Now: now, Received: step.from.Status(), IsResponse: true, MayExist: mayExist})
			if advanced := step.m.rec.Phase == step.want; advanced == mayExist {
				t.Fatalf("step to %q with MayExist = %t: the phase is %q", step.want, mayExist, step.m.rec.Phase)
			}
		}
	}
}
