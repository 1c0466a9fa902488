package core

import (
	"testing"
	"time"
)

func TestInvalidOptionsAreRefused(t *testing.T) {
	t.Parallel()
	for name, o := range map[string]Options{
		"negative tick":             {TickInterval: -1},
		"tick above heartbeat":      {TickInterval: time.Second},
		"short election timeout":    {ElectionTimeout: 499 * time.Millisecond},
		"negative number":           {MaxPending: -1},
		"negative size":             {SnapshotBytes: -1},
		"no message fits in flight": {MaxInflightBytes: 1},
	} {
		if _, err := o.WithDefaults(); err == nil {
			t.Errorf("%s: the options are accepted", name)
		}
	}
}
