package mvcc

import (
	"fmt"
	"testing"

	"github.com/concord-kv/concord/kv"
)

// Short-lived keys fill a page of keys in about 200 rounds. Each of these pages also gets the key
// of a worker, which always has 300 retained versions.
func TestOftenWrittenKeysDoNotPinPages(t *testing.T) {
	const workers, roundsPerWorker, retainedRounds = 20, 200, 300
	s := New(Options{})
	defer s.Close()
	job := func(round int) []byte { return fmt.Appendf(nil, "jobs/%-10000d", round) }
	for round := range workers * roundsPerWorker {
		tx := s.Begin()
		tx.Put(job(round), nil, 0, 0)
		tx.Delete(job(round - 1))
		for worker := range round/roundsPerWorker + 1 {
			tx.Put(fmt.Append(nil, "workers/", worker), []byte("alive"), 0, 0)
		}
		tx.Commit()
		if round > retainedRounds {
			s.SetCompacted(s.Revision() - retainedRounds)
		}
		s.CompactStep(100)
	}
	checkStore(t, s)
	if got := s.Stats().KeyBytes / pageSize; got > 6 {
		t.Errorf("the keys use %d pages, want at most 6", got)
	}
}

func TestKeyIsUsableDuringItsMove(t *testing.T) {
	const versions, budget = 1000, 10
	s := New(Options{})
	defer s.Close()
	for range versions {
		put(s, "hot", "old")
	}
	slot := s.keys.openSlot
	s.keys.closePage()
	s.mem.info(slot).evacuating = true
	s.compact.evacuating = slot
	steps := 0
	for ; s.compact.evacuating != 0; steps++ {
		s.CompactStep(budget)
		tx := s.Begin()
		tx.Delete([]byte("hot"))
		tx.Commit()
		s.SetCompacted(put(s, "hot", fmt.Sprint(steps)))
		checkStore(t, s)
		v := s.View()
		got, err := v.Range(&kv.Range{Key: []byte("hot")})
		if err != nil || len(got.KVs) != 1 || string(got.KVs[0].Value) != fmt.Sprint(steps) {
			t.Fatalf("got %+v and the error %v, want the value %d", got, err, steps)
		}
		v.Close()
	}
	for s.CompactStep(budget) {
	}
	checkStore(t, s)
	if got := s.Stats(); steps != versions/budget || got.Versions != 1 || got.KeyBytes != pageSize {
		t.Errorf("got %d steps and %+v, want %d steps, one version and one page of keys", steps, got, versions/budget)
	}
}
