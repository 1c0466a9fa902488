package kv

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"
)

// overviewOf returns an overview of a cluster that is led by n1. Each member is written
// as its name and a suffix: "!" if it does not respond, "~" if it only has a connection
// to the leader, "?" for a learner.
func overviewOf(members ...string) *Overview {
	o := &Overview{Leader: 1}
	for i, text := range members {
		m := MemberOverview{Member: Member{ID: MemberID(i + 1), Name: strings.TrimRight(text, "!~?"), Learner: strings.Contains(text, "?")}}
		switch {
		case strings.Contains(text, "!"):
			m.Silent, m.Err = 2*time.Minute+5*time.Second, "connection refused"
		case strings.Contains(text, "~"):
			m.Connected, m.Err = true, "timeout"
		default:
			m.Report, m.Connected = &MemberReport{Status: Status{Member: m.ID, Applied: 7, Hash: 1, Version: "1.0.0"}}, true
		}
		o.Members = append(o.Members, m)
	}
	return o
}

// wantPrefix reports an error unless got starts with want. If want is empty, got must
// be empty.
func wantPrefix(t *testing.T, what, got, want string) {
	t.Helper()
	if !strings.HasPrefix(got, want) || want == "" && got != "" {
		t.Errorf("%s:\n got  %q\n want %q", what, got, want)
	}
}

func TestHealthOfOldMemberAfterRecovery(t *testing.T) {
	o := overviewOf("n1", "n2!", "n3!")
	o.Members[0].Report.Wrong = []Condition{{Name: "cluster_conflict", Reason: "found a recovered copy"}}
	wantPrefix(t, "next step", o.Health().Next, "select the data to keep")
}

func TestConflictIsPrintedOnceAndRemovesNoMember(t *testing.T) {
	o := overviewOf("n1", "n2!", "n3")
	for _, i := range []int{0, 2} {
		o.Members[i].Report.Wrong = []Condition{{Name: "cluster_conflict", Minor: true, Reason: "found a recovered copy"}}
	}
	if h := o.Health(); len(h.Notes) != 1 || h.Next != conflictFirst {
		t.Errorf("got %+v, want one note, and the advice to end the conflict", h)
	}
	if got := o.Findings(); len(got) != 2 || got[1].Next != conflictFirst {
		t.Errorf("got %+v, want one conflict, and the advice to end it", got)
	}
}

func TestNewAddressReplacesTheAdviceToRecover(t *testing.T) {
	o := overviewOf("n1", "n2!", "n3!")
	o.Members[0].Report.Wrong = []Condition{{Name: "address", Reason: "its address has changed", Next: "set join"}}
	wantPrefix(t, "next step of the status", o.Health().Next, "set join")
	wantPrefix(t, "next step of the first finding", o.Findings()[0].Next, "set join")
}

func TestMemberWithoutKeyFilesStopsOnlyIfItCanJoin(t *testing.T) {
	for _, c := range []struct {
		tolerance    int
		others, want string
	}{{1, "", "restore the files; or"}, {0, "", "do not stop it"}, {1, "gone", "do not stop it"}} {
		o := overviewOf("n1", "n2", "n3")
		o.Tolerance = &c.tolerance
		for i, problem := range []string{"gone", c.others, c.others} {
			o.Members[i].Report.KeyIDs = &KeyReport{Problem: problem}
		}
		wantPrefix(t, "next step", o.Findings()[0].Next, c.want)
	}
}

func TestAdviceAfterLostData(t *testing.T) {
	o := overviewOf("n1", "n2!", "n3!")
	o.Members[2].LostData = true
	f := o.Findings()[0]
	wantPrefix(t, "next step", f.Next, "start n2 again;")
	if !strings.Contains(f.Problem, "n3 has lost its data") {
		t.Errorf("got the problem %q, want the loss of n3", f.Problem)
	}
	o.Members[1].LostData = true
	wantPrefix(t, "next step", o.Findings()[0].Next, "check the mount")

	o = overviewOf("n1", "n2", "n3")
	for i := range 2 {
		o.Members[i].LostData, o.Members[i].Unacknowledged = true, true
	}
	if next := o.Findings()[0].Next; strings.Contains(next, "link") || !strings.Contains(next, "cluster recover") {
		t.Errorf("got the next step %q after two deleted directories, want a recovery", next)
	}
}

func TestHealth(t *testing.T) {
	for _, c := range []struct {
		members       []string
		leader        MemberID
		summary, next string // prefixes
		survives      int
		note          string
	}{
		{[]string{"n1", "n2", "n3"}, 1, "3 of 3 voters, survives 1 failure", "", 1, ""},
		{[]string{"n1", "n2", "n3", "n4", "n5"}, 1, "5 of 5 voters, survives 2 failures", "", 2, ""},
		{[]string{"n1", "n2", "n3!"}, 1, "2 of 3 voters, survives 0 failures: n3 has not responded for 2m5s", "start n3 again; if that fails, run doctor on its machine as its user (root for the service), or read its log; if the machine is gone for good, remove it: 'concord cluster remove n3'", 0, ""},
		{[]string{"n1", "n2", "n3~"}, 1, "3 of 3 voters, survives 1 failure", "", 1, "n3 is connected but does not respond; timeout; check the load and the open files of n3, its link for lost packets, and that its peer port accepts new connections; if the address is wrong, correct --peer-advertise of n3"},
		{[]string{"n1", "n2!", "n3!"}, 0, "no majority: 1 of 3 voters responds and 2 are needed: n2 has not responded for 2m5s and n3 has not responded for 2m5s", "start n2 or n3 again;", -1, replacedCaution},
		{[]string{"n1", "n2!", "n3!"}, 1, "no majority: 1 of 3", "start n2 or n3 again;", -1, replacedCaution},
		{[]string{"n1", "n2", "n3!"}, 0, "no leader: 2 of 3 voters respond, and an election is under way", "retry in a few seconds", -1, ""},
		{[]string{"n1"}, 1, "1 of 1 voters, survives 0 failures", "with 2 more voters the cluster survives a failure", 0, ""},
		{[]string{"n1", "n2"}, 1, "2 of 2 voters, survives 0 failures", "with 1 more voter", 0, ""},
		{[]string{"n1", "n2?!", "n3", "n4"}, 1, "3 of 3 voters, survives 1 failure", "", 1, "learner n2 has not responded for 2m5s; connection refused; start n2 again; if that fails, run doctor on its machine as its user (root for the service), or read its log; if the machine is gone for good, remove it: 'concord cluster remove n2'"},
	} {
		t.Run(strings.Join(c.members, " "), func(t *testing.T) {
			o := overviewOf(c.members...)
			o.Leader = c.leader
			h := o.Health()
			wantPrefix(t, "summary", h.Summary, c.summary)
			wantPrefix(t, "next step", h.Next, c.next)
			if notes := strings.Join(h.Notes, ";"); notes != c.note {
				t.Errorf("notes %q, want %q", notes, c.note)
			}
			if h.Survives != c.survives {
				t.Errorf("survives %d failures, want %d", h.Survives, c.survives)
			}
			if got, want := h.Serving(), c.survives >= 0; got != want {
				t.Errorf("Serving() = %v, want %v", got, want)
			}
		})
	}
}

func TestPausedVoterCountsAsFailedWithoutALeader(t *testing.T) {
	o := overviewOf("n1", "n2!", "n3")
	o.Leader = 0
	o.Members[2].Report.MemoryFull = true
	o.Members[2].Report.Blocked = true
	wantPrefix(t, "summary", o.Health().Summary,
		"no majority: 1 of 3 voters responds and 2 are needed: n2 has not responded for 2m5s and n3 has reached its memory limit")
	wantPrefix(t, "next step", o.Health().Next, "start n2 again, or give n3 more memory")
}

func TestAdviceRestartsNoRunningMember(t *testing.T) {
	o := overviewOf("n1", "n2!", "n3", "n4", "n5")
	o.Leader = 1
	o.Members[2].Unacknowledged = true
	wantPrefix(t, "next step", o.Health().Next, "start n2 again;")
}

// Which lag is too long depends on the election timeout, which only the leader knows.
func TestLeaderDecidesWhoIsBehind(t *testing.T) {
	for _, c := range []struct {
		behind               time.Duration
		unacknowledged, want bool
	}{{8 * time.Second, false, false}, {time.Second, true, true}, {0, true, false}} {
		m := overviewOf("n1", "n2").Members[1]
		m.Behind, m.Unacknowledged = c.behind, c.unacknowledged
		if got := slices.ContainsFunc(m.Findings(), func(f Finding) bool { return f.Kind == "behind" }); got != c.want {
			t.Errorf("%+v: got the findings %v", c, m.Findings())
		}
	}
}

func TestHealthNotes(t *testing.T) {
	o := overviewOf("n1", "n2", "")
	if notes := o.Health().Notes; len(notes) > 0 {
		t.Fatalf("a healthy cluster has the notes %q", notes)
	}
	o.Alarms = []Alarm{
		{Member: 2, Type: AlarmNoSpace}, {Member: 9, Type: AlarmCorrupt}, {Member: 1, Type: AlarmDataMismatch}, {Type: AlarmNoSpace},
	}
	o.Members[0].Report.DiskFull = true
	o.Members[0].Report.MemoryFull = true
	o.Members[0].Report.Wrong = []Condition{{Name: "clock", Reason: "the clock is wrong", Next: "set it"}, {Name: "memory", Reason: "repeated"}}
	o.Members[1].Report.DiskStalled = true
	o.Members[1].Report.Version = "0.9.0"
	o.Members[2].Report.Hash = 2
	o.Members[2].Lag, o.Members[2].Behind = 12, 6*time.Second
	o.Members[2].Unacknowledged = true
	want := []string{
		"n1 is quarantined",
		"the data of n2 and 3 differs after entry 7",
		"the disk of n1 is full",
		"the disk of n2 does not finish its writes",
		"the memory limit of n1 is reached",
		"alarm NOSPACE was raised for n2;",
		"alarm CORRUPT was raised for 9;",
		"alarm NOSPACE was raised for the cluster;",
		"n1: the clock is wrong; set it",
		"3 is 12 entries (6s) behind the leader",
		"the members run versions 1.0.0 (n1, 3) and 0.9.0 (n2)",
		replacedCaution, // these faults leave no majority
	}
	notes := o.Health().Notes
	if len(notes) != len(want) {
		t.Fatalf("%d notes, want %d:\n%s", len(notes), len(want), strings.Join(notes, "\n"))
	}
	for i, note := range notes {
		wantPrefix(t, "note", note, want[i])
	}
	// The hashes of states at different indexes cannot be compared.
	o.Members[2].Report.Applied = 8
	if notes := o.Health().Notes; slices.ContainsFunc(notes, func(n string) bool { return strings.Contains(n, "differs after") }) {
		t.Errorf("the data of members at different indexes was compared: %q", notes)
	}
}

func TestMayRemove(t *testing.T) {
	for _, c := range []struct {
		members []string
		id      MemberID
		message string // prefix; empty if the member may be removed
		next    string // prefix
	}{
		{[]string{"n1", "n2", "n3"}, 1, "", ""},
		{[]string{"n1", "n2", "n3"}, 3, "", ""},
		{[]string{"n1", "n2", "n3!"}, 3, "", ""},
		{[]string{"n1", "n2", "n3~"}, 2, "", ""},
		{[]string{"n1", "n2", "n3!"}, 2, "after the removal of n2, only 1 of the remaining 2 voters would respond, but a majority needs 2: n3 has not responded for 2m5s", "start n3 again, or remove n3 first"},
		{[]string{"n1", "n2", "n3", "n4!", "n5!"}, 2, "after the removal of n2, only 2 of the remaining 4 voters would respond, but a majority needs 3: n4 has", "start n4 and n5 again, or remove n4 first"},
		{[]string{"n1", "n2", "n3", "n4!", "n5!"}, 4, "", ""},
		{[]string{"n1", "n2"}, 1, "", ""},
		{[]string{"n1", "n2?"}, 1, "n1 is the only voter", "promote another"},
		{[]string{"n1", "n2!", "n3?"}, 3, "", ""},
		{[]string{"n1"}, 5, "no member has the ID 5", "check the name or ID"},
	} {
		t.Run(strings.Join(c.members, " ")+" without "+c.id.String(), func(t *testing.T) {
			err := overviewOf(c.members...).MayRemove(c.id)
			message := ""
			if err != nil {
				message = err.Error()
			}
			wantPrefix(t, "error", message, c.message)
			wantPrefix(t, "next step", NextStep(err), c.next)
		})
	}
	err := new(Overview).MayRemove(1)
	if !errors.Is(err, ErrMemberNotFound) {
		t.Errorf("remove an unknown member: %v, want %v", err, ErrMemberNotFound)
	}
}

// fakeCluster records the changes that Retire makes.
type fakeCluster struct {
	Cluster
	ClusterAdmin
	overview *Overview
	moveErr  error
	changes  []string
}

func (f *fakeCluster) Overview(context.Context) (Overview, error) { return *f.overview, nil }

func (f *fakeCluster) MoveLeader(context.Context, MemberID) error {
	f.changes = append(f.changes, "move")
	return f.moveErr
}

func (f *fakeCluster) RemoveMember(_ context.Context, id MemberID) error {
	f.changes = append(f.changes, "remove "+id.String())
	return nil
}

func TestRetire(t *testing.T) {
	for _, c := range []struct {
		name    string
		members []string
		leader  MemberID
		id      MemberID
		moveErr error
		changes string
		want    error
	}{
		{"follower", []string{"n1", "n2", "n3"}, 1, 2, nil, "remove 2", nil},
		{"leader", []string{"n1", "n2", "n3"}, 2, 2, nil, "move,remove 2", nil},
		{"leader that cannot transfer", []string{"n1", "n2", "n3"}, 2, 2, ErrNotMoved, "move", ErrNotMoved},
		{"unknown member", []string{"n1", "n2", "n3"}, 2, 7, nil, "", ErrMemberNotFound},
		// One of two members is a majority after the change, but the change itself
		// needs both.
		{"no leader", []string{"n1", "n2!"}, 0, 2, nil, "", ErrNoLeader},
	} {
		t.Run(c.name, func(t *testing.T) {
			cluster := &fakeCluster{overview: overviewOf(c.members...), moveErr: c.moveErr}
			cluster.overview.Leader = c.leader
			if err := Retire(t.Context(), cluster, c.id); !errors.Is(err, c.want) {
				t.Errorf("error %v, want %v", err, c.want)
			}
			if changes := strings.Join(cluster.changes, ","); changes != c.changes {
				t.Errorf("changes %q, want %q", changes, c.changes)
			}
		})
	}
	if err := Retire(t.Context(), struct{ Cluster }{}, 1); !errors.Is(err, ErrUnsupported) {
		t.Errorf("cluster without ClusterAdmin: %v, want %v", err, ErrUnsupported)
	}
}

func TestFormatDuration(t *testing.T) {
	for want, d := range map[string]time.Duration{
		"2m5s": 125 * time.Second, "2m": 2 * time.Minute, "3d4h": 76*time.Hour + 5*time.Minute, "1h": time.Hour + 3*time.Second,
		"59s": 59*time.Second + time.Millisecond, "12ms": 12 * time.Millisecond, "0s": 0,
	} {
		if got := FormatDuration(d); got != want {
			t.Errorf("FormatDuration(%v) = %s, want %s", d, got, want)
		}
	}
}

func TestAdviceAfterADiskError(t *testing.T) {
	for _, cause := range []string{"input/output error", "read-only file system"} {
		o := overviewOf("n1", "n2", "n3!")
		o.Members[2].Failure = "write log: write 1.wal: " + cause
		if got := o.Health().Next; !strings.Contains(got, "repair the disk or the file system of n3") {
			t.Errorf("%s: got %q, want the advice to repair the disk", cause, got)
		}
	}
}
