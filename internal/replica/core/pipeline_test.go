package core

import (
	"fmt"
	"math"
	"testing"
	"time"
)

func TestPipelineFollowsTheRoundTrip(t *testing.T) {
	var p pipeline
	var now int64
	for _, step := range []struct {
		idle, took time.Duration
		want       int
	}{
		{0, 10 * time.Millisecond, 10},
		{0, 50 * time.Millisecond, 10},
		{roundTripMemory, 50 * time.Millisecond, 2},
		{0, 4 * time.Millisecond, 25},
	} {
		now += int64(step.idle)
		p.add(sentBatch{count: 100, sentAt: now})
		now += int64(step.took)
		p.finish(0, now)
		busy := p
		busy.add(sentBatch{count: 1})
		busy.load = 100
		if got := busy.minBatch(); got != step.want {
			t.Errorf("after %+v: a batch needs %d requests", step, got)
		}
	}
}

// The first of several forwarded groups is lost, so the leader reports the gap for each later one.
func TestGapIsFilledOnce(t *testing.T) {
	const groups = 5
	_, leader, followers := newIdleCluster(t, 3)
	c := followers[0].core
	for i := range groups {
		followers[0].propose(fmt.Sprint(i))
	}
	gap := forwardStatusMessage{term: c.state.Term, incarnation: c.incarnation, nextStream: 1}
	for range groups - 1 {
		c.receiveForwardStatus(leader.id, gap)
	}
	if got := len(c.out.Messages); got != groups {
		t.Errorf("the follower has resent %d groups, want %d", got, groups)
	}
}

// No other batch would end the wait.
func TestEmptyPipelineAcceptsOneRequest(t *testing.T) {
	var p pipeline
	p.add(sentBatch{count: 100})
	p.finish(0, 1)
	if got := p.minBatch(); got != 1 {
		t.Errorf("a batch needs %d requests, want 1", got)
	}
}

func TestPipelineIsBounded(t *testing.T) {
	p := pipeline{roundTrip: int64(time.Second)}
	for range maxPipelined {
		p.add(sentBatch{count: 1})
	}
	if got := p.minBatch(); got != math.MaxInt {
		t.Errorf("a full pipeline accepts a batch of %d requests", got)
	}
}
