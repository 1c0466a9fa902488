package series

import (
	"slices"
	"time"
)

// Retention selects the backups that a cluster keeps in the backup destination.
type Retention struct {
	// All is the period for which every full backup and every uploaded log entry is kept. The
	// cluster can be restored to any moment in this period.
	All time.Duration
	// Daily, Weekly and Monthly keep one backup per day, ISO week and month, in UTC. For example,
	// Daily = 7 keeps the last verified backup of each of the last 7 days. Periods without a backup
	// are not counted.
	Daily, Weekly, Monthly int
}

// Expired returns the names of the backup objects that the retention policy r no longer keeps.
// Delete them in this order, so that an interruption is safe. Pass the interval between full
// backups, and the leader's Raft term.
//
// The current time is not used. So if new backups keep failing, the old ones do not expire.
func (s *Series) Expired(r Retention, interval time.Duration, term uint64) (names []string) {
	for _, l := range s.leftovers {
		if l.term < term {
			names = append(names, l.name)
		}
	}
	verified := slices.DeleteFunc(slices.Clone(s.Fulls), func(o Object) bool { return !o.Verified })
	if len(verified) == 0 {
		return names
	}
	slices.Reverse(verified)
	base := oldestBase(verified, r.All, interval)
	kept := r.calendar(verified)
	for _, o := range s.Fulls {
		if compare(o, base) >= 0 || kept[o.Name()] {
			continue
		}
		// The checksum is deleted before its backup, so that no checksum remains without a backup.
		if o.Verified {
			names = append(names, o.Name()+ChecksumSuffix)
		}
		names = append(names, o.Name())
	}
	// Delete the newest expired log backups first. An interrupted deletion then leaves no hole in
	// the log that follows an old full backup.
	for _, o := range slices.Backward(s.Logs) {
		if compare(o, base) < 0 {
			names = append(names, o.Name())
		}
	}
	return names
}

// oldestBase returns the oldest full backup that is needed to cover the given retention period. The
// backups must be sorted, newest first.
func oldestBase(verified []Object, all, interval time.Duration) Object {
	i := 0
	for ; all > 0 && i+1 < len(verified); i++ {
		// Count a long pause between two backups as only two backup intervals. One outage or clock
		// jump could otherwise use up the whole retention period, and all older backups would
		// expire.
		all -= min(max(verified[i].To.Sub(verified[i+1].To), 0), 2*interval)
	}
	return verified[i]
}

// calendar returns the names of the full backups that r keeps as daily, weekly or monthly backups.
// verified must be sorted, newest first.
func (r Retention) calendar(verified []Object) map[string]bool {
	kept := map[string]bool{}
	keep := func(count int, unit func(t time.Time) (year, number int)) {
		seen := map[[2]int]bool{}
		for _, o := range verified {
			year, number := unit(o.To.UTC())
			period := [2]int{year, number}
			if len(seen) < count && !seen[period] {
				seen[period] = true
				kept[o.Name()] = true
			}
		}
	}
	keep(r.Daily, func(t time.Time) (int, int) { return t.Year(), t.YearDay() })
	keep(r.Weekly, time.Time.ISOWeek)
	keep(r.Monthly, func(t time.Time) (int, int) { return t.Year(), int(t.Month()) })
	return kept
}
