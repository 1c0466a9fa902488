package series

import (
	"cmp"
	"context"
	"slices"
	"time"
)

// moment is a state of the cluster that can be restored from a backup object. Its time comes from the clock of the member that recorded the
// state, and can be wrong.
type moment struct {
	Object
	// index is the log index of the state. If the object's content was not read, index is Object.Last, which is known from the
	// object's name.
	index uint64
	time  time.Time
	// ambiguous is set only in the result of [Reader.target]. It is true if a state elsewhere in the log also matches the requested
	// time, because a clock was wrong.
	ambiguous bool
}

// timeline returns the states that can be restored from the given backup objects, with their times, in log order. It takes most of them
// from the object names. It downloads an object's exact times (see [Mark]) only if the requested time (the argument at) may lie inside that
// object.
func (r *Reader) timeline(ctx context.Context, objects []Object, at time.Time) (moments []moment) {
	for _, o := range objects {
		spans := !o.From.After(at) && o.To.After(at)
		clockWasSetBack := o.From.After(o.To)
		var marks []Mark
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

// maxClockSkew is the largest difference between the clocks of two members that counts as normal. A larger difference means that one
// clock was wrong.
const maxClockSkew = time.Minute

// withoutClocksAhead returns the given restorable states without those that were recorded while a member's clock was ahead. It omits the
// states between a forward jump of the recorded time and a later backward jump of at most the same size.
func withoutClocksAhead(moments []moment) (kept []moment) {
	// rising contains the indexes of the elements of kept whose times increase. It omits the states that were recorded while a clock was
	// behind, so that the later correction of that clock does not look like a forward jump.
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

// target returns the last restorable state at or before the time at. It returns the newest state if at is zero or later than all states.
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

// passedEarlier detects a wrong clock. It reports whether a state precedes target in the log, although its time is clearly after the
// requested time (the argument at). It ignores times after that of the last state in the log. Otherwise, a clock that was once a year ahead
// would cause warnings for a year.
func passedEarlier(moments []moment, target moment, at time.Time) bool {
	end := moments[len(moments)-1].time
	return slices.ContainsFunc(moments, func(m moment) bool {
		return m.index < target.index && m.time.Sub(at) > maxClockSkew && !m.time.After(end)
	})
}

// lastPass returns the last restorable state, in log order, that was current at the time at: its own time is not after at, and the time of
// the next state is after at or has jumped backward.
//
// It ignores a state after which a clock that was behind has jumped forward. Such a state only seems to be older than at, and contains
// later writes.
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
		jumps := until.Sub(m.time) > MaxSilence
		wasBehind := ok && target.time.Sub(m.time) > maxClockSkew
		if !jumps || !wasBehind {
			target = m
			ok = true
		}
	}
	return target, ok
}

// hasRival reports whether the requested time (the argument at) is ambiguous because a clock has jumped backward. This is the case if
// target is on one side of the jump, and an equally good match is on the other side. The backups then do not show which of the two states
// has the correct time.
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
