package journal

import (
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"math"
	"os"
	"slices"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

const (
	// disablesName is the file that logs each time the change history was turned off, oldest first.
	// Members do not share this file, so it lists only commands that this member has applied.
	disablesName = "disabled.json"
	maxDisables  = 1000
)

func (j *Journal) loadDisables() {
	f, err := j.fs.OpenFile(j.path(disablesName), os.O_RDONLY)
	if err == nil {
		err = errors.Join(json.NewDecoder(io.NewSectionReader(f, 0, math.MaxInt64)).Decode(&j.disables), f.Close())
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		j.report("cannot read the records of the deletions of earlier histories", err)
	}
}

// addDisable records who has disabled the history, and thereby deleted it. It logs a warning, and
// saves d in a file (disablesName). It does nothing if d is already saved, which can happen during
// a replay of the Raft log.
func (j *Journal) addDisable(d machine.Disable) {
	if slices.Contains(j.disables, d) {
		return
	}
	j.log.Warn("the history was disabled; deleting its records",
		"user", d.Author.User, "author", d.Author.Name, "address", d.Author.Address, "reason", d.Author.Message)
	j.disables = append(j.disables[max(0, len(j.disables)+1-maxDisables):], d)
	text, err := json.Marshal(j.disables)
	if err == nil {
		err = j.saveFile(disablesName, text)
	}
	if err != nil {
		j.report("cannot record the deletion of the history", err)
	}
}

// addDisables adds a record to the result of an audit query for each command that has disabled an
// earlier history. These records come last, because they are older than all other records. It
// returns the cursor of the next page, or the zero value if there is none.
//
// The cursor of such a page has the start revision of the history. The journal has no change of
// keys with that revision, so the field position is free to count the deletions.
func (q *query) addDisables(start cursor) (end cursor) {
	if !q.Audit || q.series&kv.SeriesAdmin == 0 {
		return cursor{}
	}
	at := cursor{revision: q.History.Start}
	if at.compare(start) == 0 {
		at = start
	}
	for ; at.position < len(q.disables); at.position++ {
		d := &q.disables[len(q.disables)-1-at.position]
		inRange := d.Revision <= at.revision && q.filter.hasRecord(&machine.Mark{Revision: d.Revision, Wall: d.Wall})
		if !inRange || !q.selects(&d.Author) {
			continue
		}
		if len(q.page.Records) >= pageLimit(q.Limit) {
			return at
		}
		q.page.Records = append(q.page.Records, kv.HistoryRecord{
			Series: kv.SeriesAdmin, Revision: d.Revision, Time: wallTime(d.Wall), Author: d.Author,
			Admin: &kv.AdminChange{Index: d.Index, Action: "history disable", Details: "all earlier records were deleted"},
		})
	}
	return cursor{}
}
