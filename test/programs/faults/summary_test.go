//go:build unix

package main

import (
	"testing"
	"time"
)

func TestSummaryContainsElectionTimeouts(t *testing.T) {
	o := outages{"pause": {3 * time.Second, time.Second, 2 * time.Second}, "leader": {40 * time.Millisecond}}
	want := "outage leader: median 40ms, p99 40ms, maximum 40ms of 1; " +
		"pause: median 2s (4.00 election timeouts), p99 3s (6.00 election timeouts), maximum 3s (6.00 election timeouts) of 3"
	if got := o.summary(500 * time.Millisecond); got != want {
		t.Errorf("summary %q, want %q", got, want)
	}
	if got := o["pause"][0]; got != 3*time.Second {
		t.Errorf("summary changed the order of the outages: the first is %v, want 3s", got)
	}
}
