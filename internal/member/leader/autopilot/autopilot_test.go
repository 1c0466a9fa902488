package autopilot

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/concord-kv/concord/kv"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fakeCluster records the changes.
type fakeCluster struct {
	view     View
	isLeader bool
	err      error // result of all changes
	blocks   bool  // changes block until their context ends

	began   time.Time
	changes []time.Duration // times of the changes, after began
	terms   []kv.Term       // terms of the changes
}

func (c *fakeCluster) View(context.Context) (View, bool) { return c.view, c.isLeader }

func (c *fakeCluster) Change(ctx context.Context, term kv.Term, a Action) error {
	c.changes, c.terms = append(c.changes, time.Since(c.began)), append(c.terms, term)
	if c.blocks {
		<-ctx.Done()
		return context.Cause(ctx)
	}
	if c.err == nil {
		c.view.Members = slices.DeleteFunc(c.view.Members, func(m Member) bool { return slices.Contains(a.Remove, m.ID) })
	}
	return c.err
}

func TestRun(t *testing.T) {
	seconds := func(s ...int) (d []time.Duration) {
		for _, n := range s {
			d = append(d, time.Duration(n)*time.Second)
		}
		return d
	}
	for name, test := range map[string]struct {
		cluster   fakeCluster
		changes   []time.Duration
		explained bool // the last report has an explanation
	}{
		"leader":           {fakeCluster{isLeader: true}, seconds(1, 2), false},
		"follower":         {fakeCluster{}, nil, false},
		"changes fail":     {fakeCluster{isLeader: true, err: kv.ErrNotLeader}, seconds(1, 2, 4, 8, 16, 32, 62, 92), true},
		"changes time out": {fakeCluster{isLeader: true, blocks: true}, seconds(1, 12, 24, 38, 56, 82), true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := test.cluster
				c.view, c.began = parseView(t, 3, "v1 v2 v3 l4:2m l5:2m"), time.Now()
				ctx, cancel := context.WithTimeout(t.Context(), 100*time.Second)
				defer cancel()
				a := New(Config{Cluster: &c})
				if err := a.Run(ctx); !errors.Is(err, context.DeadlineExceeded) {
					t.Fatalf("Run: error is %v, want %v", err, context.DeadlineExceeded)
				}
				if !slices.Equal(c.changes, test.changes) {
					t.Errorf("changes after %v, want %v", c.changes, test.changes)
				}
				for _, term := range c.terms {
					if term != c.view.Term {
						t.Errorf("change in term %d, want %d", term, c.view.Term)
					}
				}
				r, wantTerm := a.Report(), kv.Term(0)
				if c.isLeader {
					wantTerm = c.view.Term
				}
				if r.Term != wantTerm {
					t.Errorf("the term of the report is %d, want %d", r.Term, wantTerm)
				}
				if explained := len(r.Explanation) > 0; explained != test.explained {
					t.Errorf("the explanation of the report is %q, want an explanation: %v", r.Explanation, test.explained)
				}
			})
		})
	}
}
