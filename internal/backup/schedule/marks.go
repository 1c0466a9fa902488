package schedule

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/backup/series"
)

// markList contains the recent states of a member with their times, in the order of their indexes. Followers
// record them too, so that a new leader knows the times of the entries that its predecessor could not upload.
type markList struct {
	mu    sync.Mutex
	marks []series.Mark
}

// record adds the current state, and returns it.
func (l *markList) record(ctx context.Context, member Member) (m series.Mark, err error) {
	m.Index, m.Hash, err = member.StateHash(ctx)
	if err != nil {
		return m, err
	}
	m.Time = time.UnixMilli(time.Now().UnixMilli() + 1) // later than all writes of the state
	return l.add(m), nil
}

// maxClockStep limits the backward steps of the clock that marks hide. After a smaller step, the times of the marks continue to
// increase. After a larger step, they follow the clock.
const maxClockStep = time.Minute

// add adds m unless a concurrent call has added a later state, and returns the last mark.
func (l *markList) add(m series.Mark) series.Mark {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.addLocked(m)
}

func (l *markList) addLocked(m series.Mark) series.Mark {
	if n := len(l.marks); n > 0 {
		last := l.marks[n-1]
		if m.Index < last.Index {
			return last
		}
		// Marks are at least two milliseconds apart, because timeOf gives a full backup the millisecond before a mark.
		earliest := last.Time.Add(2 * time.Millisecond)
		if m.Time.Before(earliest) && earliest.Sub(m.Time) < maxClockStep {
			m.Time = earliest
		}
		extendsIdleTime := n > 1 && m.Index == last.Index && m.Index == l.marks[n-2].Index
		if extendsIdleTime {
			l.marks = l.marks[:n-1] // only the start and the end of an idle time are needed
		}
	}
	if len(l.marks) == series.MaxMarks {
		l.thin()
	}
	l.marks = append(l.marks, m)
	return m
}

// thin reduces the older half of the marks to about one per minute. If that is not enough, it removes the
// oldest marks, which are then several days old.
func (l *markList) thin() {
	const half, limit = series.MaxMarks / 2, series.MaxMarks * 3 / 4
	kept := l.marks[:1]
	for i := 1; i < half; i++ {
		if l.marks[i+1].Time.Sub(kept[len(kept)-1].Time) > time.Minute {
			kept = append(kept, l.marks[i])
		}
	}
	kept = append(kept, l.marks[half:]...)
	l.marks = slices.Delete(kept, 0, max(0, len(kept)-limit))
}

// extend records that the state of the last mark was still current at the time now. It returns false unless
// that state has the index applied.
func (l *markList) extend(applied uint64, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.marks) == 0 || l.marks[len(l.marks)-1].Index != applied {
		return false
	}
	m := l.marks[len(l.marks)-1]
	m.Time = time.UnixMilli(now.UnixMilli())
	l.addLocked(m)
	return true
}

// following returns the marks for the upload that follows o and ends with the mark last. If the cluster was idle after o, they
// include the end of that idle time. A restore needs this mark to distinguish an idle time from a time whose changes no member
// has recorded.
func (l *markList) following(o series.Object, last series.Mark) []series.Mark {
	return slices.DeleteFunc(l.between(o.Last-1, last), func(m series.Mark) bool {
		return m.Index == o.Last && !m.Time.After(o.To) && m != last
	})
}

// between returns the marks whose index is higher than after and that precede last. It appends last to them.
func (l *markList) between(after uint64, last series.Mark) []series.Mark {
	l.mu.Lock()
	defer l.mu.Unlock()
	var marks []series.Mark
	for _, m := range l.marks {
		earlier := m.Index < last.Index
		if m.Index == last.Index {
			earlier = m.Time.Before(last.Time)
		}
		if m.Index > after && earlier && len(marks) < series.MaxMarks-1 {
			marks = append(marks, m)
		}
	}
	return append(marks, last)
}

// timeOf returns the time for a snapshot at index that was requested at began. The mark last is newer than
// the snapshot. The snapshot has no write after the result, and all later states have later times.
func (l *markList) timeOf(index uint64, began time.Time, last series.Mark) time.Time {
	marks := l.between(index, last)
	if first := marks[0]; first.Index > index && !first.Time.Before(began.Round(0)) {
		return first.Time.Add(-time.Millisecond)
	}
	return last.Time
}
