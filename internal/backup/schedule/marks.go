package schedule

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/backup/series"
)

// markList maps recent log indexes to their times and state hashes, for backups. It is sorted by
// index.
//
// Followers keep this list too. A new leader may have to back up entries from the previous leader,
// and then needs their times.
type markList struct {
	mu    sync.Mutex
	marks []series.Mark
}

// record adds a [series.Mark] with the member's current log index, state hash and time to the list,
// and returns the newest element of the list.
func (l *markList) record(ctx context.Context, member Member) (m series.Mark, err error) {
	m.Index, m.Hash, err = member.StateHash(ctx)
	if err != nil {
		return m, err
	}
	m.Time = time.UnixMilli(time.Now().UnixMilli() + 1) // later than all writes of the state
	return l.add(m), nil
}

// maxClockStep limits the correction of backup timestamps. If the system clock steps back by less
// than this, new timestamps are raised so that they keep increasing. After a larger step, they
// follow the clock.
const maxClockStep = time.Minute

// add appends m to the list, unless a concurrent call has already added an element with a higher
// log index. It returns the last element of the list.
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
		// Keep consecutive marks at least 2 ms apart, so that the timestamp of a full backup fits
		// between them; see [markList.timeOf].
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

// thin shortens the list: in its older half, it keeps only about one [series.Mark] per minute. If
// the list is still too long, thin removes the oldest elements, which are then several days old.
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

// extend records that the cluster is still idle, by appending a copy of the last mark with the
// current time. It does nothing and returns false if the list is empty, or if the applied index has
// changed since that mark.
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

// following returns the marks that belong in the next log backup after the backup file o. The
// result ends with the mark "last".
func (l *markList) following(o series.Object, last series.Mark) []series.Mark {
	return slices.DeleteFunc(l.between(o.Last-1, last), func(m series.Mark) bool {
		// Drop the marks that the backup file o already covers. A mark at o's last index with a
		// later time must stay: it tells a restore that the cluster was idle, and that no data is
		// missing.
		return m.Index == o.Last && !m.Time.After(o.To) && m != last
	})
}

// between returns the marks whose log index is greater than "after", up to and including the mark
// "last".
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

// timeOf chooses a timestamp for the snapshot at the given log index. All writes in the snapshot
// are older than the timestamp.
//
// The argument "began" is when the snapshot was requested, and "last" is a mark that was recorded
// after the snapshot.
func (l *markList) timeOf(index uint64, began time.Time, last series.Mark) time.Time {
	marks := l.between(index, last)
	if first := marks[0]; first.Index > index && !first.Time.Before(began.Round(0)) {
		// Use a time just before the first mark that follows the snapshot in the log, so that
		// timestamps increase with the log index.
		return first.Time.Add(-time.Millisecond)
	}
	return last.Time
}
