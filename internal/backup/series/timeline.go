package series

import (
	"cmp"
	"context"
	"slices"
	"time"
)

// moment is a state in an object, with the time that the clock of its member showed.
type moment struct {
	Object
	// index is the log index of the state, or Last if only the name of the object was read.
	index uint64
	time  time.Time
}

// timeline returns the known times of the objects, in the order of the log. It reads the marks only of the uploads
// whose names do not show on which side of the time at they are.
func (r *Reader) timeline(ctx context.Context, objects []Object, at time.Time) (moments []moment) {
	for _, o := range objects {
		spans := !o.From.After(at) && o.To.After(at)
		clockWasSetBack := o.From.After(o.To)
		var marks []Mark
		if spans || clockWasSetBack {
			marks, _ = r.marks(ctx, o) // findStop reports the error if the state needs this upload
		}
		if marks == nil && !o.To.After(at) {
			marks = []Mark{{Index: o.Last, Time: o.To}}
		} else if marks == nil {
			marks = []Mark{{Index: o.Last, Time: o.From}, {Index: o.Last, Time: o.To}}
		}
		for _, m := range marks {
			moments = append(moments, moment{Object: o, index: m.Index, time: m.Time})
		}
	}
	slices.SortStableFunc(moments, func(a, b moment) int { return cmp.Or(cmp.Compare(a.index, b.index), a.time.Compare(b.time)) })
	return moments
}

// maxClockSkew is the difference between the clocks of two members that does not count as a wrong clock.
const maxClockSkew = time.Minute

// target returns the last moment at or before the time at, or the newest one if at is zero.
//
// After a wrong clock, the times of the log pass at more than once. The last pass counts, so that a clock that was ahead
// affects no later time. The exception is the jump with which a clock that was behind was corrected: its state has writes after at.
func (r *Reader) target(ctx context.Context, at time.Time) (target moment, ok bool) {
	if at.IsZero() {
		newest := r.Series.Newest()
		return moment{Object: newest, index: newest.Last, time: newest.To}, true
	}
	moments := r.timeline(ctx, slices.Concat(r.Series.Logs, r.Series.Fulls), at)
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
			target, ok = m, true
		}
	}
	return target, ok
}
