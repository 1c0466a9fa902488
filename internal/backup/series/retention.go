package series

import (
	"slices"
	"time"
)

// Retention selects the backups that a cluster keeps in the backup destination.
type Retention struct {
	// All is how long all backups and uploads of log entries are kept, so that the cluster can be restored to any point in that time.
	All time.Duration
	// Daily, Weekly and Monthly are the numbers of days, ISO weeks and months whose last verified backup is kept. Days, weeks and
	// months are in UTC, and those without a backup do not count.
	Daily, Weekly, Monthly int
}

// Expired returns the names of the objects that r does not keep, in an order that is safe if the deletion is
// interrupted. interval is the time between two full backups, and term is the term of the leader.
//
// The result does not depend on the current time. Therefore, nothing expires while backups fail.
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
	// Delete the expired uploads from newest to oldest, so that an interrupted deletion leaves no gap before the remaining uploads.
	for _, o := range slices.Backward(s.Logs) {
		if compare(o, base) < 0 {
			names = append(names, o.Name())
		}
	}
	return names
}

// oldestBase returns the oldest full backup that is needed to restore any point in time within the retention period. That period ends at
// the newest backup, and its length is the argument all. The list verified must be sorted, newest first. The time between two backups
// counts as at most 2*interval. Otherwise, one outage or jump of the clock could fill the whole period, and all older backups would be
// deleted.
func oldestBase(verified []Object, all, interval time.Duration) Object {
	i := 0
	for ; all > 0 && i+1 < len(verified); i++ {
		all -= min(max(verified[i].To.Sub(verified[i+1].To), 0), 2*interval)
	}
	return verified[i]
}

// calendar returns the names of the full backups that r keeps as daily, weekly or monthly backups. verified must be sorted, newest first.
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
