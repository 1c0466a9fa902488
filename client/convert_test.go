package client

import (
	"math"
	"testing"
	"time"
)

// etcd would replace a negative TTL with its shortest one.
func TestSecondsDoNotOverflow(t *testing.T) {
	for d, want := range map[time.Duration]int64{1: 1, time.Second: 1, time.Second + 1: 2, math.MaxInt64: 9223372037} {
		if got := seconds(d); got != want {
			t.Errorf("%v is %d seconds, want %d", d, got, want)
		}
	}
}
