package server

import (
	"testing"
	"time"
)

// These defaults are too costly to reach. Other tests reach both sides of smaller limits.
func TestNumbersOfDefaults(t *testing.T) {
	want := ClientLimits{
		InFlightBytes: 512 << 20, ArrivingBytes: 512 << 20, Burst: 1,
		Streams: 100_000, Watches: 1_000_000, Connections: 15_000, SlowReader: time.Minute,
	}
	if got := (Config{}).withDefaults(); got.Connections != 20_000 || got.Clients != want {
		t.Errorf("got %d connections and %+v, want 20000 and %+v", got.Connections, got.Clients, want)
	}
}
