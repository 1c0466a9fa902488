package machine

import (
	"math"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
)

func (m *testMachine) putWithTTL(ttl time.Duration, expires kv.Time) {
	m.mustApply(encodeOps(kv.Op{Kind: kv.OpPut, Key: []byte("a"), TTL: ttl, Expires: expires}))
}

// expires returns when the key of putWithTTL expires, or 0 if it does not exist.
func (m *testMachine) expires() kv.Time {
	k, _ := m.Get([]byte("a"))
	return k.Expires
}

func TestPutWithExpiryTime(t *testing.T) {
	m := newTestMachine(t).atLevel(Level5)
	m.time = 5000
	for expires, want := range map[kv.Time]kv.Time{0: 6000, 9000: 9000, 1: 1, math.MaxInt64: kv.Time(5000).Add(kv.MaxTTL)} {
		m.putWithTTL(time.Second, expires)
		m.restart()
		wantEqual(t, "expiry time", m.expires(), want)
		wantEqual(t, "next deadline", m.NextDeadline(), want)
	}
}

// A put arrives between the leader's decision and its expiry command.
func TestPutBeforeExpiryCommand(t *testing.T) {
	for name, c := range map[string]struct {
		level         uint32
		ttl           time.Duration
		expires, want kv.Time
	}{
		"same expiry time":       {Level5, time.Millisecond, 2000, 0},
		"new TTL":                {Level5, time.Second, 0, 4000},
		"ended TTL":              {Level5, time.Millisecond, 0, 0},
		"ended TTL, as in 0.6.0": {Level4, time.Millisecond, 0, 3001},
	} {
		m := newTestMachine(t).atLevel(c.level)
		m.time = 1000
		m.putWithTTL(time.Second, 0)
		m.time = 3000
		command, _ := m.Expiry(1, 3000, 10)
		m.putWithTTL(c.ttl, c.expires)
		m.time = 3100
		m.mustApply(command)
		wantEqual(t, name, m.expires(), c.want)
	}
}
