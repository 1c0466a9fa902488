package series

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// A leader with a wrong clock stores a backup, and another one after the correction.
func TestWrongClockDeletesNoBackupEarly(t *testing.T) {
	const interval, day, year = 6 * time.Hour, 24 * time.Hour, 365 * 24 * time.Hour
	r := Retention{All: 3 * day, Daily: 7, Weekly: 4, Monthly: 12}
	for _, skew := range []time.Duration{-30 * year, -2 * day, -8 * time.Hour, 8 * time.Hour, 2 * day, 10 * year} {
		var fulls []Object
		var index uint64
		store := func(at time.Duration) {
			index++
			fulls = append(fulls, fullAt(index, at))
		}
		expire := func() { fulls = seriesOf(fulls, nil, (&Series{Fulls: fulls}).Expired(r, interval, 2)).Fulls }
		now := time.Duration(0)
		for ; now < 400*day; now += interval {
			store(now)
		}
		now -= interval
		expire()
		usual := len(fulls)
		isSpare := func(o Object) bool { return o.To.Equal(fullAt(0, now-r.All-interval).To) }
		needed := slices.DeleteFunc(slices.Clone(fulls), isSpare)
		for boot := range 12 {
			now += time.Second
			store(now + skew*time.Duration(1-boot%2))
			expire()
			for _, o := range needed {
				if !slices.Contains(fulls, o) {
					t.Fatalf("clock off by %v: backup %d after the first jump has displaced %s", skew, boot+1, o.Name())
				}
			}
		}
		for end := now + 600*day; now < end; now += interval {
			store(now)
		}
		expire()
		expire() // the spare periods end when the backups with wrong dates are gone
		if len(fulls) > usual+3 {
			t.Errorf("clock off by %v: %d backups remain long after the correction, want about %d", skew, len(fulls), usual)
		}
	}
}

func TestOldestBackupSurvivesJumpsInBothDirections(t *testing.T) {
	s := &Series{Fulls: []Object{fullAt(1, 0), fullAt(2, -8*time.Hour), fullAt(3, time.Second), fullAt(4, 8*time.Hour)}}
	if expired := s.Expired(Retention{All: 90 * time.Minute}, time.Hour, 2); len(expired) > 0 {
		t.Errorf("got the expired objects %q, want none", expired)
	}
}

// The clock jumps up to four times, and is corrected after each jump.
func TestRandomJumpsDeleteNoBackupEarly(t *testing.T) {
	const interval, day = 6 * time.Hour, 24 * time.Hour
	r := Retention{All: 3 * day, Daily: 7}
	skews := []time.Duration{-9000 * day, -2 * day, -8 * time.Hour, -2 * time.Hour, 2 * time.Hour, 8 * time.Hour, 2 * day, 3000 * day}
	for seed := range uint64(400) {
		random := rand.New(rand.NewPCG(seed, 1))
		var fulls []Object
		var stored []time.Duration // the correct time of each backup, by its index minus 1
		var now time.Duration
		store := func(count int, pause, skew time.Duration) {
			for range count {
				now += pause
				stored = append(stored, now)
				fulls = append(fulls, fullAt(uint64(len(stored)), now+skew))
				expired := (&Series{Fulls: fulls}).Expired(r, interval, 2)
				fulls = slices.DeleteFunc(fulls, func(o Object) bool {
					isExpired := len(expired) > 0 && slices.Contains(expired, o.Name())
					if age := now - stored[o.Last-1]; isExpired && age < r.All {
						t.Fatalf("seed %d: a backup has expired after %v, want at least %v", seed, age, r.All)
					}
					return isExpired
				})
			}
		}
		store(16, interval, 0)
		for range 1 + seed%4 {
			skew := skews[random.IntN(len(skews))]
			store(1, time.Minute, skew)
			store(random.IntN(6), interval, skew)
			store(1, time.Minute, 0)
			store(random.IntN(3), interval, 0)
		}
		store(14, interval, 0)
	}
}
