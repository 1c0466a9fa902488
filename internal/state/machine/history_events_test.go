package machine

import (
	"net/netip"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
)

const testWall = 1_000_000_000_000 // Unix milliseconds

func historyChangeOf(c kv.HistoryChange) []byte {
	return EncodeHistory(nil, &c, time.UnixMilli(testWall))
}

// withHistory enables the history at the time testWall, and opens an empty feed.
func (m *testMachine) withHistory() *testMachine {
	m.Helper()
	m.atLevel3().mustApply(historyChangeOf(kv.HistoryChange{Enabled: new(true)}))
	m.Cleanup(m.OpenFeed().Discard)
	return m
}

// takeEvents empties the feed, and calls yield for each event.
func (m *testMachine) takeEvents(yield func(*Event)) {
	for {
		batch, _ := m.feed.Take()
		if batch == nil {
			return
		}
		batch.Events(yield)
		batch.Close()
	}
}

func (m *testMachine) takeAuthors() (authors []kv.Author) {
	m.takeEvents(func(e *Event) { authors = append(authors, DecodeAuthor(e.Author)) })
	return authors
}

// applyAt applies an entry that has this wall-clock time.
func (m *testMachine) applyAt(wall int64, commands ...[]byte) {
	m.index++
	at := m.position()
	at.Wall = wall
	m.Apply(at, commands, nil)
}

func TestEventsHaveTheTimeOfTheirEntry(t *testing.T) {
	m := newTestMachine(t).withHistory()
	for _, c := range []struct {
		name       string
		wall, want int64
	}{
		{"step forward", testWall + 500, testWall + 500},
		{"no timestamp", 0, testWall + 510},
		{"invalid timestamp", maxWall + 1, testWall + 520},
		{"small step back", testWall, testWall + 520},
		{"large step back", testWall - ignoredStep, testWall - ignoredStep},
	} {
		m.time += 10
		m.applyAt(c.wall, encodeOps(putOf("a")), encodeOps(putOf("b")))
		var got [][2]int64
		m.takeEvents(func(e *Event) { got = append(got, [2]int64{e.Mark.Wall, int64(e.Mark.Time)}) })
		wantEqual(t, c.name+": wall-clock and cluster times", got, [][2]int64{{c.want, m.time}, {c.want, m.time}})
	}
}

func TestHistoryStartsAtFirstWallClockTime(t *testing.T) {
	m := newTestMachine(t)
	m.EnableHistory()
	m.Bootstrap(1, m.Members())
	changed := m.ConfigChanged()
	m.applyAt(0)
	wantEqual(t, "an entry without a timestamp changes the configuration", isClosed(changed), false)
	m.applyAt(testWall)
	m.applyAt(testWall + 1)
	wantEqual(t, "start of the history", m.History().Started, testWall)
}

func TestEventsHaveTheAuthorOfTheirCommand(t *testing.T) {
	m := newAuthMachine(t).withHistory()
	full := kv.Author{
		User: "u", Interface: kv.InterfaceHTTP, Address: netip.IPv6Loopback(), Name: "alice@laptop", Message: "undo",
		Reverts: 3, Restores: 4, Continues: 5,
	}
	put := encodeOps(putOf("c"))
	putBy := func(a *kv.Author) []byte { return m.AppendAuthor(m.asUser("u", put), a) }
	m.applyAt(testWall, putBy(&full), putBy(&full), putBy(nil), put, putBy(&kv.Author{Reverts: -1, Continues: 5}))
	wantEqual(t, "authors", m.takeAuthors(), []kv.Author{
		full,
		full,
		{User: "u"},
		{Interface: kv.InterfaceEmbedded},
		{User: "u", Continues: 5}, // the invalid field does not damage the next one
	})
}

func TestMemberChangeHasAnAuthor(t *testing.T) {
	m := newAuthMachine(t).withHistory()
	for i, caller := range []*kv.Caller{nil, m.callerOf("root")} {
		context := EncodeMembers(nil, MemberChange{AddMember, kv.Member{ID: kv.MemberID(2 + i)}})
		context = m.AppendMembersAuthor(context, caller, &kv.Author{Message: "grow"})
		m.index++
		wantError(t, "add a member", m.ApplyMembers(m.position(), context), nil)
	}
	wantEqual(t, "authors", m.takeAuthors(), []kv.Author{{Message: "grow"}, {User: "root", Message: "grow"}})
}
