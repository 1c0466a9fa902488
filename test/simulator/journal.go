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
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// journalState contains what a simulation run needs to test the history feature, which records past changes in a journal.
type journalState struct {
	// encoder is a state machine with history enabled. The simulator uses it only to encode the author of each command. It is nil if
	// history is disabled.
	encoder *machine.Machine
	random  random
}

// enableHistory enables the history feature in the initial state of the cluster. It does so in 80% of the runs without an injected
// bug, if the feature level supports history. The bug skipJournalSync also enables it.
func (s *simulation) enableHistory(initial *machine.Machine) {
	s.journal.random = newRandom(s.options.Seed, "history")
	wanted := s.options.Bug == nil && s.journal.random.chance(0.8) || s.bug().replica.skipJournalSync
	if wanted && s.settings.level >= machine.HistoryLevel {
		initial.EnableHistory()
		s.journal.encoder = initial
	}
}

// addAuthor appends an author, which the history records, to the encoded command c. It does nothing for expiry commands, or if history
// is disabled.
func (s *simulation) addAuthor(c *command) {
	if s.journal.encoder != nil && c.expire == nil {
		c.encoded = s.journal.encoder.AppendAuthor(c.encoded, &kv.Author{Interface: kv.InterfaceGRPC, Reverts: kv.Revision(len(c.encoded) % 3)})
	}
}

// wallClock returns the wall-clock time of a member in milliseconds. The clocks of consecutive members are 40 s apart, so that a run
// has differences below and above one minute.
func (m *member) wallClock() int64 {
	if m.sim.journal.encoder == nil {
		return 0
	}
	return 1_700_000_000_000 + m.sim.loop.now/int64(time.Millisecond) + int64(m.number)*40_000
}

func (p *process) openJournal() {
	if p.member.sim.journal.encoder != nil {
		p.feed = p.machine.OpenFeed()
		p.journal = journal.New(p.member.disk.fs, journal.DirName, p.feed, slog.New(slog.DiscardHandler))
	}
}

// checkJournal returns an error if the member's history journal contains changes that its Raft log lacks, which proves that the
// log has lost entries.
func (p *process) checkJournal(start replica.SnapshotInfo) error {
	end, err := replica.LastTime(p.log, replica.SnapshotMeta{Index: start.Index, Time: start.Time}, p.log.LastIndex())
	if err != nil {
		return err
	}
	return journal.CheckFit(p.member.disk.fs, journal.DirName, p.machine.History().ID, kv.Time(end))
}

// writeJournal simulates the goroutine that writes the journal.
func (p *process) writeJournal() {
	switch r := p.member.sim.journal.random; {
	case p.journal == nil:
	case r.chance(0.02):
		p.journal.Flush()
	case r.chance(0.1):
		p.journal.Drain()
	}
}

// withJournalSync wraps the function write, which writes a snapshot, so that the journal is synced to disk first.
func (p *process) withJournalSync(write func(io.Writer) error) func(io.Writer) error {
	return func(w io.Writer) error {
		if p.journal != nil && !p.member.sim.bug().replica.skipJournalSync {
			p.journal.Sync()
		}
		return write(w)
	}
}

// checkJournals lets each member fetch missing history records from the others, and then reports a violation unless all members have
// the same records. It also reports a violation if a member lacked records although it has applied all entries itself and had no disk
// errors.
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

// records returns all history records in the journal of a member, and the gaps where records are missing. The records of key changes
// come first, then the administrative ones, each newest first.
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

// checkPastKeys reads all keys at some compacted revisions from the member's journal, and compares them with the reference model.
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
