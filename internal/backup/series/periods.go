package series

import (
	"slices"
	"sort"
	"time"
)

// chain finds the uploads that continue a state.
type chain struct {
	logs []Object
	// minFirst[i] is the lowest Raft index in logs[i:]. It allows a binary search by first index,
	// although the files are sorted by last index.
	minFirst []uint64
}

func (s *Series) chain() chain {
	c := chain{logs: s.Logs, minFirst: make([]uint64, len(s.Logs))}
	for i, o := range slices.Backward(s.Logs) {
		c.minFirst[i] = o.First
		if i+1 < len(s.Logs) {
			c.minFirst[i] = min(o.First, c.minFirst[i+1])
		}
	}
	return c
}

// next returns the Raft log backup that continues the given backup without a gap. If there are
// several, it returns the one with the highest last index.
func (c chain) next(from Object) (Object, bool) {
	i := sort.Search(len(c.logs), func(i int) bool { return c.minFirst[i] > from.Last+1 }) - 1
	if i < 0 || compare(c.logs[i], from) <= 0 {
		return Object{}, false
	}
	return c.logs[i], true
}

// follow returns the log backups to replay, in order, to get from the given backup to the given log
// index. The list ends early if one is missing.
func (c chain) follow(from Object, last uint64) (logs []Object) {
	for from.Last < last {
		next, ok := c.next(from)
		if !ok {
			break
		}
		logs = append(logs, next)
		from = next
	}
	return logs
}

// noLimit is greater than all log indexes.
const noLimit = 1 << 63

// Chain returns the given backup file, followed by the Raft log backups that continue from it
// without a gap.
func (s *Series) Chain(base Object) []Object {
	return append([]Object{base}, s.chain().follow(base, noLimit)...)
}

// End returns the last file that a restore can reach from the given backup, which may be that
// backup itself. It also returns how many bytes of log files the restore must replay.
func (s *Series) End(base Object) (end Object, size int64) {
	end = base
	for _, upload := range s.chain().follow(base, noLimit) {
		end = upload
		size += upload.Size
	}
	return end, size
}

// Period is a span of time in which the cluster can be restored to any point in time. A full backup
// without subsequent uploads of log entries is a period whose From and To are equal.
type Period struct {
	From, To time.Time
	Fulls    int   // the number of full backups
	Size     int64 // of all objects
	// Encrypted is true if at least one backup file of the period is encrypted. Plain is true if at
	// least one is unencrypted.
	Encrypted, Plain bool

	end Object // the last object
}

// Periods returns the time spans that the backups can restore, in log order. It looks only at file
// names.
//
// afterGap lists the log backups that cannot be replayed because earlier entries are missing.
func (s *Series) Periods() (periods []Period, afterGap []Object) {
	c := s.chain()
	var starts []uint64 // the log index at which each period starts
	for _, full := range s.Fulls {
		if len(periods) == 0 || full.Last > periods[len(periods)-1].end.Last {
			periods = append(periods, Period{From: full.From})
			starts = append(starts, full.Last)
		}
		p := &periods[len(periods)-1]
		if compare(full, p.end) > 0 {
			p.end = full
			for _, o := range c.follow(full, noLimit) {
				p.end = o
			}
		}
		p.To = p.end.To
		p.Fulls++
		p.add(full)
	}
	for _, o := range s.Logs {
		i := sort.Search(len(starts), func(i int) bool { return starts[i] > o.Last }) - 1
		switch {
		case i >= 0 && o.Last <= periods[i].end.Last:
			periods[i].add(o)
		case i >= 0 || len(periods) == 0: // uploads before the first period only wait for their deletion
			afterGap = append(afterGap, o)
		}
	}
	return periods, afterGap
}

// End returns the object with the newest state of p.
func (p *Period) End() Object { return p.end }

func (p *Period) add(o Object) {
	p.Size += o.Size
	if o.Keys != 0 {
		p.Encrypted = true
	} else {
		p.Plain = true
	}
}
