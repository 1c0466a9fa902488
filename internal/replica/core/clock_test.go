package core

import (
	"errors"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/storage/raftlog"
)

func TestLastLogTimeIncludesPendingWrites(t *testing.T) {
	t.Parallel()
	s, leader, third := newSoloFollower(t)
	s.syncTime = time.Hour
	requireTime := func(when string, want int64) {
		t.Helper()
		if got, err := s.lastLogTime(); got != want || err != nil {
			t.Errorf("%s: got %d, %v; want %d", when, got, err, want)
		}
	}
	change := s.changeAppend(changeOf(raftpb.ConfChangeAddLearnerNode, 9))
	s.hearRaft(leader, change)
	requireTime("after a membership change", 50_000)
	term := s.state.Term
	afterChange := func(term uint64, data []byte) *raftpb.Message {
		m := appendMessage(raftlog.Position{Index: change.Entries[0].GetIndex(), Term: change.GetTerm()}, term, data)
		m.Commit = change.Commit
		return m
	}
	s.hearRaft(leader, afterChange(term, appendPayloadHeader(nil, 60_000, 0)))
	requireTime("after commands", 60_000)
	s.hearRaft(third, afterChange(term+1, nil))
	requireTime("after an empty entry has replaced the commands", 50_000)
}

// logWithUnreadableEntries fails each read of entries with err.
type logWithUnreadableEntries struct {
	LogReader
	err error
}

func (l logWithUnreadableEntries) Entries(_, _ uint64, _ int64) ([]raftlog.Entry, error) {
	return nil, l.err
}

func TestLastLogTimeReportsUnreadableEntry(t *testing.T) {
	t.Parallel()
	s, _, _ := newSoloFollower(t)
	log := logWithUnreadableEntries{s.member.log, errors.New("bad sector")}
	if _, err := New(Config{ID: s.id, Snapshot: s.storage.snapshot, Log: log}); !errors.Is(err, log.err) {
		t.Errorf("got %v, want %v", err, log.err)
	}
}

func TestLastLogTimeIncludesPendingSnapshot(t *testing.T) {
	t.Parallel()
	c := newFollower(t, Options{})
	term := c.state.Term + 1
	c.Step(receivedSnapshot(c, term, SnapshotInfo{Index: 9, Term: term, Time: 70_000, Size: 1, ConfState: c.conf.state}))
	c.Take()
	if got, err := c.lastLogTime(); got != 70_000 || err != nil {
		t.Errorf("got %d, %v; want the time of the snapshot", got, err)
	}
}
