package machine

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
)

// TestRevisionBeforeIdlePeriod checks that the last of several fast writes is the revision of the
// following hour.
func TestRevisionBeforeIdlePeriod(t *testing.T) {
	var s revisionSamples
	for i, at := range []kv.Time{0, 100, 200, 300, hourMillis} {
		s.add(at, kv.Revision(i+1), 0)
	}
	if got, want := s.at(hourMillis/2), kv.Revision(4); got != want {
		t.Errorf("revision in the idle period: got %d, want %d", got, want)
	}
}

// A burst must not displace older samples.
func TestBurstOfSmallWritesTakesTwoSamples(t *testing.T) {
	var s revisionSamples
	for i := range 1000 {
		s.add(kv.Time(i), kv.Revision(i+1), int64(i))
	}
	wantEqual(t, "number of samples", len(s.list), 2)
}

func TestRetention(t *testing.T) {
	const valueBytes, interval = 1 << 10, 10_000 // one put every ten seconds
	m := newTestMachine(t)
	for i := range 100 {
		m.time = int64(i+1) * interval
		m.put("k", string(make([]byte, valueBytes)))
	}
	for range 2 {
		for what, c := range map[string]struct{ got, want kv.Revision }{
			"now":                          {m.RevisionAt(kv.Time(m.time)), 101},
			"ten minutes ago":              {m.RevisionAt(kv.Time(m.time - 600_000)), 41},
			"before the first put":         {m.RevisionAt(interval - 1), 1},
			"before the first entry":       {m.RevisionAt(-1), 0},
			"within ten versions":          {m.RevisionWithin(10 * (valueBytes + recordOverhead + 1)), 91},
			"within more than was written": {m.RevisionWithin(1 << 30), 0},
		} {
			wantEqual(t, "revision "+what, c.got, c.want)
		}
		m.restart()
	}
	m.mustApply(EncodeCompact(nil, 92))
	wantEqual(t, "revision ten minutes ago after compaction", m.RevisionAt(kv.Time(m.time-600_000)), 0)
	wantEqual(t, "compact revision", m.CompactRevision(), 92)
	age, size := m.Retention()
	wantEqual(t, "retention time", age, 10*time.Minute)
	wantEqual(t, "retention size", size, 256<<20)
}

const (
	hourMillis = 3_600_000
	yearMillis = 365 * 24 * hourMillis
)

// randomWrites returns the exact samples of writes during the given time. They come in phases,
// whose rates and sizes differ by many orders of magnitude, and have about the given total size.
func randomWrites(r *rand.Rand, duration kv.Time, bytes int64) []revisionSample {
	const writes = 4000
	var pause, size float64
	times, sizes := make([]float64, writes), make([]float64, writes)
	phase := 1 + r.IntN(writes/4)
	for i := 1; i < writes; i++ {
		if (i-1)%phase == 0 {
			pause, size = math.Pow(1e7, r.Float64()), math.Pow(1e5, r.Float64())
		}
		times[i] = times[i-1] + pause*r.Float64()
		sizes[i] = sizes[i-1] + size*r.Float64()
	}
	all := make([]revisionSample, writes)
	for i := range all {
		all[i] = revisionSample{
			time:     kv.Time(times[i] / times[writes-1] * float64(duration)),
			revision: kv.Revision(i + 1),
			written:  int64(sizes[i] / sizes[writes-1] * float64(bytes)),
		}
	}
	return all
}

// worstWrites returns writes that need samples at every scale: first of time, and then of size.
func worstWrites(duration kv.Time, bytes int64) (all []revisionSample) {
	for age := duration; age > sampleTime; age -= max(age/100, sampleTime) {
		all = append(all, revisionSample{time: duration - age, revision: kv.Revision(len(all) + 1)})
	}
	for rest := bytes; rest > sampleBytes; rest -= max(rest/100, sampleBytes) {
		all = append(all, revisionSample{time: duration, revision: kv.Revision(len(all) + 1), written: bytes - rest})
	}
	return all
}

// checkPrecision compares the samples with all writes, using the bounds that limits.md states.
func checkPrecision(t *testing.T, s *revisionSamples, all []revisionSample) {
	t.Helper()
	if len(s.list) > 256 {
		t.Fatalf("got %d samples, which version 0.5.0 cannot read", len(s.list))
	}
	last := all[len(all)-1]
	for _, write := range all {
		asked := write.time
		got := all[s.at(asked)-1]
		if got.time > asked {
			t.Fatalf("at %d: got %+v, which is later", asked, got)
		}
		if age := last.time - asked; asked-got.time > min(age/4, last.time/16)+3000 {
			t.Fatalf("%d ms before %+v: got %+v, which is too old", age, last, got)
		}
		limit := last.written - write.written
		kept := last.written - all[max(1, s.within(limit, last.written, last.revision))-1].written
		if kept > limit || kept < limit*3/4-4<<20 {
			t.Fatalf("with a limit of %d bytes at %+v, a compaction keeps %d", limit, last, kept)
		}
	}
}

func TestPrecisionOfRevisionSamples(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	for _, duration := range []kv.Time{1000, 600_000, hourMillis, 24 * hourMillis, yearMillis} {
		for _, bytes := range []int64{1 << 20, 1 << 30, 1 << 40} {
			for _, all := range [][]revisionSample{worstWrites(duration, bytes), randomWrites(r, duration, bytes)} {
				var s revisionSamples
				for i, write := range all {
					s.add(write.time, write.revision, write.written)
					if (len(all)-1-i)%1500 == 0 {
						checkPrecision(t, &s, all[:i+1])
					}
				}
			}
		}
	}
}

// Each compaction drops samples. The remaining ones must serve the later compactions.
func TestRetentionFromASecondToAYear(t *testing.T) {
	r := rand.New(rand.NewPCG(2, 2))
	for _, retention := range []kv.Time{1000, 60_000, 600_000, hourMillis, 30 * 24 * hourMillis, yearMillis} {
		for _, bytes := range []int64{1 << 20, 1 << 30, 1 << 40} {
			all := randomWrites(r, 4*retention, bytes)
			var s revisionSamples
			compacted := kv.Revision(1)
			for _, write := range all[:len(all)-1] {
				s.add(write.time, write.revision, write.written)
				compacted = max(compacted, s.at(write.time-retention))
				s.dropBefore(compacted)
				oldest, next := all[compacted-1], all[compacted]
				if compacted > 1 && write.time-oldest.time < retention {
					t.Fatalf("retention %d: at %+v, the compaction at %+v is early", retention, write, oldest)
				}
				if write.time-next.time > retention+retention/10+3000 {
					t.Fatalf("retention %d: at %+v, a compaction at %+v is overdue", retention, write, next)
				}
			}
		}
	}
}

// Under steady writes, version 0.5.0 has kept only its first sample and those of the last minutes.
func TestSamplesOfAnEarlierVersion(t *testing.T) {
	upgraded, other := newTestMachine(t), newTestMachine(t)
	writeForAnHour := func() {
		for range hourMillis / 3000 {
			for _, m := range []*testMachine{upgraded, other} {
				m.time += 3000
				m.put("k", "v")
			}
		}
	}
	writeForAnHour()
	samples := &upgraded.shared.history
	samples.list = append(samples.list[:1], samples.list[len(samples.list)-100:]...)
	upgraded.restart()
	exact := upgraded.Status().Revision
	writeForAnHour()
	if got := upgraded.RevisionAt(kv.Time(upgraded.time - hourMillis)); got > exact || got < exact-60 {
		t.Errorf("an hour after the upgrade: got the revision %d, want %d or up to 60 less", got, exact)
	}
	_, got := upgraded.Hash()
	_, want := other.Hash()
	wantEqual(t, "hash of a member with other samples", got, want)
}
