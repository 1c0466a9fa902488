package series

import (
	"cmp"
	"context"
	"slices"
	"time"
)

// moment is a state of the cluster that can be restored from a backup object. Its time comes from
// the clock of the member that recorded the state, and can be wrong.
type moment struct {
	Object
	// index is the Raft log index of this state. If the backup file was not downloaded, it is the
	// index of the file's last entry.
	index uint64
	time  time.Time
	// ambiguous is true if the requested time matches more than one position in the log, because a
	// clock was wrong. Only [Reader.target] sets it.
	ambiguous bool
}

// timeline lists the points in time that the given backup files can restore, in log order.
func (r *Reader) timeline(ctx context.Context, objects []Object, at time.Time) (moments []moment) {
	for _, o := range objects {
		spans := !o.From.After(at) && o.To.After(at)
		clockWasSetBack := o.From.After(o.To)
		var marks []Mark
		// Download the timestamps inside the backup file only if the file may span the requested
		// time. For other files, the time range in the file name is enough.
		if spans || clockWasSetBack {
			marks, _ = r.marks(ctx, o) // findStop reports the error if the state needs this upload
		}
		switch {
		case marks != nil:
		case o.To.After(at):
			marks = []Mark{{Index: o.Last, Time: o.From}, {Index: o.Last, Time: o.To}}
		default:
			marks = []Mark{{Index: o.Last, Time: o.To}}
		}
		for _, m := range marks {
			moments = append(moments, moment{Object: o, index: m.Index, time: m.Time})
		}
	}
	slices.SortStableFunc(moments, func(a, b moment) int { return cmp.Or(cmp.Compare(a.index, b.index), a.time.Compare(b.time)) })
	return moments
}

// maxClockSkew is the largest difference between the clocks of two members that counts as normal. A
// larger difference means that one clock was wrong.
const maxClockSkew = time.Minute

// withoutClocksAhead removes the restore points whose timestamps come from a clock that was ahead.
// It detects them by a forward jump in time, followed by a backward jump of at most the same size.
// For example, from 10:00, 15:00, 15:01, 10:02 it removes 15:00 and 15:01.
func withoutClocksAhead(moments []moment) (kept []moment) {
	// rising contains the indexes of the elements of kept whose times form a rising sequence. For
	// 10:00, 5:00, 10:02, it omits 5:00, so that 10:02 does not look like a jump forward.
	var rising []int
	for _, m := range moments {
		first := len(rising) // becomes the first element of rising whose time is clearly later than that of m
		for first > 0 && kept[rising[first-1]].time.Sub(m.time) > maxClockSkew {
			first--
		}
		if first > 0 && first < len(rising) {
			forward := kept[rising[first]].time.Sub(kept[rising[first-1]].time)
			backward := kept[rising[len(rising)-1]].time.Sub(m.time)
			if forward >= backward-maxClockSkew {
				kept = kept[:rising[first]]
				rising = rising[:first]
			}
		}
		if first == len(rising) {
			rising = append(rising, len(kept))
		}
		kept = append(kept, m)
	}
	return kept
}

// target returns the restore point that was current at the given time. The zero time selects the
// newest restore point.
func (r *Reader) target(ctx context.Context, at time.Time) (target moment, ok bool) {
	if at.IsZero() {
		newest := r.Series.Newest()
		return moment{Object: newest, index: newest.Last, time: newest.To}, true
	}
	moments := r.timeline(ctx, slices.Concat(r.Series.Logs, r.Series.Fulls), at)
	if !slices.ContainsFunc(moments, func(m moment) bool { return m.time.After(at) }) {
		return moments[len(moments)-1], true
	}
	target, ok = lastPass(withoutClocksAhead(moments), at)
	if ok {
		target.ambiguous = passedEarlier(moments, target, at) || hasRival(moments, target, at)
	}
	return target, ok
}

// passedEarlier reports whether the clock had already passed the requested time at a log position
// before the target. If so, the clock was set back in between.
func passedEarlier(moments []moment, target moment, at time.Time) bool {
	// Ignore timestamps that are later than the end of the backups. Otherwise, a clock that was
	// once a year ahead would make every restore time in that year look ambiguous.
	end := moments[len(moments)-1].time
	return slices.ContainsFunc(moments, func(m moment) bool {
		return m.index < target.index && m.time.Sub(at) > maxClockSkew && !m.time.After(end)
	})
}

// lastPass finds the last time that the clock passed the time "at", and returns the backed-up state
// that was current then. A clock that is set back can pass the same time twice.
func lastPass(moments []moment, at time.Time) (target moment, ok bool) {
	for i, m := range moments {
		if m.time.After(at) {
			continue
		}
		until := at
		if i+1 < len(moments) && !moments[i+1].time.Before(m.time) {
			until = moments[i+1].time
			if !until.After(at) {
				continue
			}
		}
		// Skip the state m if the clock jumps back before it and forward after it. Its timestamp is
		// then too early, so it may really be newer than the requested time.
		jumps := until.Sub(m.time) > MaxSilence
		wasBehind := ok && target.time.Sub(m.time) > maxClockSkew
		if !jumps || !wasBehind {
			target = m
			ok = true
		}
	}
	return target, ok
}

// hasRival reports whether the requested restore time is ambiguous: besides target, another state
// in the backups matches it. This can happen after a clock has jumped backward, because the same
// time then occurs twice.
func hasRival(moments []moment, target moment, at time.Time) bool {
	var jumps, jumpsBeforeTarget int
	var fitting []int // the number of backward jumps before each moment that fits
	for i, m := range moments {
		if i > 0 && moments[i-1].time.Sub(m.time) > maxClockSkew {
			jumps++
		}
		if m == target {
			jumpsBeforeTarget = jumps
		}
		if !m.time.After(at) && target.time.Sub(m.time) <= maxClockSkew {
			fitting = append(fitting, jumps)
		}
	}
	return slices.ContainsFunc(fitting, func(n int) bool { return n != jumpsBeforeTarget })
}
