package simulator

import (
	"context"
	"io"
	"log/slog"
	"reflect"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/journal"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// journalState contains what a simulation run needs to test the history feature, which records past
// changes in a journal.
type journalState struct {
	// encoder is used only for its method AppendAuthor, which adds the sender's identity to an
	// encoded command. It is nil if the change history is disabled.
	encoder *machine.Machine
	random  random
}

// enableHistory decides at random whether the simulated cluster records a history of its changes.
func (s *simulation) enableHistory(initial *machine.Machine) {
	s.journal.random = newRandom(s.options.Seed, "history")
	// In runs with an injected bug, enable the change history only if the bug is skipJournalSync,
	// which needs it.
	wanted := s.options.Bug == nil && s.journal.random.chance(0.8) || s.bug().replica.skipJournalSync
	if wanted && s.settings.level >= machine.HistoryLevel {
		initial.EnableHistory()
		s.journal.encoder = initial
	}
}

// addAuthor adds to a command who has sent it, so that the change history can record this.
func (s *simulation) addAuthor(c *command) {
	if s.journal.encoder != nil && c.expire == nil {
		c.encoded = s.journal.encoder.AppendAuthor(c.encoded, &kv.Author{Interface: kv.InterfaceGRPC, Reverts: kv.Revision(len(c.encoded) % 3)})
	}
}

// wallClock returns the simulated wall-clock time of a member, in milliseconds.
func (m *member) wallClock() int64 {
	if m.sim.journal.encoder == nil {
		return 0
	}
	// Offset the members' clocks by 0 s, 40 s, 80 s and so on, to test clock differences both below
	// and above one minute.
	return 1_700_000_000_000 + m.sim.loop.now/int64(time.Millisecond) + int64(m.number)*40_000
}

func (p *process) openJournal() {
	if p.member.sim.journal.encoder != nil {
		p.feed = p.machine.OpenFeed()
		p.journal = journal.New(p.member.disk.fs, journal.DirName, p.feed, slog.New(slog.DiscardHandler))
	}
}

// checkJournal returns an error if the member's history journal contains changes that its Raft log
// lacks, which proves that the log has lost entries.
func (p *process) checkJournal(start core.SnapshotInfo) error {
	end, err := replica.LastTime(p.log, replica.SnapshotMeta{Index: start.Index, Time: start.Time}, p.log.LastIndex())
	if err != nil {
		return err
	}
	return journal.CheckFit(p.member.disk.fs, journal.DirName, p.machine.History().ID, kv.Time(end))
}

// writeJournal simulates one step of the background goroutine that writes the change history to
// disk. It decides at random whether to write anything.
func (p *process) writeJournal() {
	switch r := p.member.sim.journal.random; {
	case p.journal == nil:
	case r.chance(0.02):
		p.journal.Flush()
	case r.chance(0.1):
		p.journal.Drain()
	}
}

// withJournalSync returns a function that first syncs the journal to disk, and then calls write()
// to write a snapshot.
func (p *process) withJournalSync(write func(io.Writer) error) func(io.Writer) error {
	return func(w io.Writer) error {
		if p.journal != nil && !p.member.sim.bug().replica.skipJournalSync {
			p.journal.Sync()
		}
		return write(w)
	}
}

// checkJournals lets the members copy missing history records from each other, and then checks that
// all have the same records.
func (s *simulation) checkJournals() {
	var members []*member
	var peers []journal.Peer
	complete := false
	for _, m := range s.members {
		if !m.running() || m.process.journal == nil || m.process.applyLoop.applied != s.modelIndex {
			continue
		}
		members, peers = append(members, m), append(peers, m.process.journal)
		_, gaps := m.records()
		// A member's journal may have gaps only if the member has received a snapshot or has had a
		// disk error.
		if len(gaps) > 0 && !m.mayLackRecords {
			violate("%s has gaps in its journal: %v", m, gaps)
		}
		complete = complete || len(gaps) == 0
	}
	for range 2 { // two passes, because a member can receive records that a member earlier in the list also needs
		for i, m := range members {
			for m.process.journal.Fill(context.Background(), slices.Delete(slices.Clone(peers), i, i+1)) {
			}
		}
	}
	var want []kv.HistoryRecord
	for i, m := range members {
		records, gaps := m.records()
		if i == 0 {
			want = records
		}
		if complete && len(gaps) > 0 || !reflect.DeepEqual(records, want) {
			violate("%s has %d records and the gaps %v, and they differ from the %d records of %s", m, len(records), gaps, len(want), members[0])
		}
		if len(gaps) == 0 {
			m.checkPastKeys()
		}
	}
}

// records returns all history records in the journal of a member, and the gaps where records are
// missing. The records of key changes come first, then the administrative ones, each newest first.
func (m *member) records() (records []kv.HistoryRecord, gaps []kv.HistoryGap) {
	for _, q := range []kv.HistoryQuery{{}, {Audit: true, Series: kv.SeriesAdmin}} {
		for q.Limit = kv.MaxHistoryLimit; ; {
			page, err := m.process.journal.Records(context.Background(), &q, &journal.Viewer{Addresses: true})
			if err != nil {
				violate("%s cannot read its journal: %v", m, err)
			}
			records, gaps = append(records, page.Records...), append(gaps, page.Gaps...)
			q.Continue = page.Continue
			if q.Continue == "" {
				break
			}
		}
	}
	return records, gaps
}

// checkPastKeys reads all keys at some compacted revisions from the member's journal, and compares
// them with the reference model.
func (m *member) checkPastKeys() {
	s, all := m.sim, []byte{0}
	v := m.process.machine.View()
	defer v.Close()
	for rev := kv.Revision(1); rev < s.model.compacted; rev += 1 + s.model.compacted/4 {
		got, err := m.process.journal.RangeAt(context.Background(), v, &kv.PastRange{Key: all, End: all, Revision: rev, Limit: kv.MaxHistoryLimit})
		if want := s.model.rangeAt(all, all, rev); err != nil || !equalKVs(want, got.KVs) {
			violate("the journal of %s has the keys %s (%v) at revision %d, but the model has %s", m, describeKVs(got.KVs), err, rev, describeKVs(want))
		}
	}
}
