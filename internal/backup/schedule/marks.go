package schedule

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/backup/series"
)

// markList contains the recent marks of a member, sorted by log index. A [series.Mark] records which log index and state hash the
// cluster had at a certain time. Followers record marks too, so that a new leader knows the times of the entries that its predecessor
// could not upload.
type markList struct {
	mu    sync.Mutex
	marks []series.Mark
}

// record adds a [series.Mark] with the member's current log index, state hash and time to the list, and returns the newest element of the
// list.
func (l *markList) record(ctx context.Context, member Member) (m series.Mark, err error) {
	m.Index, m.Hash, err = member.StateHash(ctx)
	if err != nil {
		return m, err
	}
	m.Time = time.UnixMilli(time.Now().UnixMilli() + 1) // later than all writes of the state
	return l.add(m), nil
}

// maxClockStep is the largest backward jump of the system clock that markList compensates for. After a smaller jump, markList adjusts the
// times that it records, so that they still increase. After a larger jump, it records the time of the clock unchanged.
const maxClockStep = time.Minute

// add appends m to the list, unless a concurrent call has already added an element with a higher log index. It returns the last element of
// the list.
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
		// Keep the times of the marks at least two milliseconds apart. This leaves a free millisecond before each mark, which timeOf can
		// use as the time of a full backup.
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

// thin shortens the list: in its older half, it keeps only about one [series.Mark] per minute. If the list is still too long, thin removes
// the oldest elements, which are then several days old.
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

// extend records that the cluster has been idle until now: it appends a copy of the last [series.Mark] with the time now. applied is the
// member's applied index. If it differs from the log index of the last mark, the cluster was not idle, and extend adds nothing and returns
// false.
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

// following returns the marks (log indexes with their times; see [series.Mark]) to store in the next upload of log entries. That upload
// follows the backup object o and ends at the mark last. If the cluster was idle after o, the result includes the mark at the end of the
// idle period. A restore needs that mark to distinguish an idle period from a period in which no member has recorded the times of the
// changes.
func (l *markList) following(o series.Object, last series.Mark) []series.Mark {
	return slices.DeleteFunc(l.between(o.Last-1, last), func(m series.Mark) bool {
		return m.Index == o.Last && !m.Time.After(o.To) && m != last
	})
}

// between returns a section of the list. The section starts after the given log index, and ends with the given [series.Mark].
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

// timeOf returns the time to record for a snapshot with the given log index. began is the time at which the snapshot was requested, and
// last is a [series.Mark] (a log index with its time) that was recorded after the snapshot. All writes in the snapshot happened before the
// returned time, and all marks with a higher index have a later time.
func (l *markList) timeOf(index uint64, began time.Time, last series.Mark) time.Time {
	marks := l.between(index, last)
	if first := marks[0]; first.Index > index && !first.Time.Before(began.Round(0)) {
		return first.Time.Add(-time.Millisecond)
	}
	return last.Time
}
