package doctor

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/diagnosis/cause"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/diagnosis/ranking"
	"github.com/concord-kv/concord/internal/diagnosis/released"
	"github.com/concord-kv/concord/kv"
)

// diagnose returns the findings of the records, as the command doctor gets them.
func diagnose(since time.Duration, records ...*Record) []kv.Finding {
	var all kv.Diagnosis
	measured := map[kinds.ID]bool{}
	for _, r := range records {
		h := r.since(since)
		h.upgrade()
		h.markMeasured(measured)
		merge(&all, new(kv.MemberOverview), &Response{History: h}, since)
	}
	return ranking.Rank(all.Findings, measured, now())
}

func TestEachCrashCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "d")
		var r *Record
		for range 5 {
			r = new(Record)
			r.open(dir)
			r.setCurrent([]kv.Finding{kv.NewFinding("crash", "n1", "", "")})
			r.save(dir)
			time.Sleep(6 * time.Second)
		}
		if got := diagnose(0, r); len(got) != 1 || got[0].Count != 5 || got[0].Ended != 0 || r.Counts()["crash"] != 1 {
			t.Errorf("got %+v, want one current finding with the count 5", got)
		}
	})
}

func TestOutagesKeepTheirCauseAndDuration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var first, second Record
		var found []kv.Finding
		examine := lingering(func(context.Context) []kv.Finding { return found }, func(string) []kv.MemberID { return nil })
		measure := func(seconds int, errs ...string) {
			found = nil
			for _, err := range errs {
				found = append(found, kv.Finding{Kind: "member_down", Subject: "n3", Evidence: err, Cause: cause.OfConnection(err, "n3").Cause})
			}
			for range seconds {
				current := examine(t.Context())
				first.setCurrent(current)
				second.setCurrent(current)
				time.Sleep(time.Second)
			}
		}
		for range 2 {
			measure(20, "no route to host")
			measure(3, "this member is starting")
			measure(60)
		}
		got := diagnose(time.Hour, &first, &second)
		if len(got) != 1 || got[0].Count != 2 || got[0].Millis != 46_000 || got[0].Evidence != "no route to host" {
			t.Errorf("got %+v, want two outages of 46 s in total, with the first evidence", got)
		}
	})
}

func TestRecordFollowsACorrectedClock(t *testing.T) {
	const step = 60 * 24 * time.Hour
	synctest.Test(t, func(t *testing.T) {
		var r Record
		r.Logger(slog.New(slog.DiscardHandler)).Warn("an event")
		r.setCurrent([]kv.Finding{kv.NewFinding("clock", "n1", "", "")})
		began := now()
		r.followClock(step.Milliseconds())
		if h := r.since(time.Hour); len(h.Events) != 0 {
			t.Errorf("got the events %v from the future", h.Events)
		}
		r.checked = r.checked.Add(step)
		r.followClock(-step.Milliseconds())
		r.checked = time.Now()
		time.Sleep(time.Minute)
		r.setCurrent(nil)
		if got := diagnose(time.Hour, &r); len(got) != 1 || got[0].Began != began || got[0].Millis != 60_000 {
			t.Errorf("got %+v, want one minute from %d", got, began)
		}
		time.Sleep(2 * time.Hour)
		if h := r.since(time.Hour); len(h.Events)+len(h.Findings) > 0 {
			t.Errorf("got %+v for a later hour", h)
		}
	})
}

func TestLackOfCPUBlamesNoDiskOrLink(t *testing.T) {
	for delay, want := range map[time.Duration][]string{time.Millisecond: {"disk_latency", "slow_link"}, 60 * time.Millisecond: {"cpu", "cpu"}} {
		e := &ownExamination{Doctor: New(Host{Name: "n1"}, new(Record))}
		e.timerDelay.Store(int64(starvation(slices.Repeat([]time.Duration{0, 0, delay}, 10))))
		report := kv.MemberReport{Wrong: []kv.Condition{{Name: "disk_latency"}}}
		e.explainSlowWrites(&report, 110*time.Millisecond)
		e.checkLinks([]transport.PeerStatus{{Connected: true, RoundTrip: 300 * time.Millisecond}}, nil)
		if got := []string{report.Wrong[0].Name, e.all[0].Kind}; !slices.Equal(got, want) {
			t.Errorf("timers that are %v late: got %v, want %v", delay, got, want)
		}
	}
}

func TestShortDelaysDoNotHideASlowDisk(t *testing.T) {
	for delay, want := range map[time.Duration]string{87 * time.Millisecond: "disk_latency", 200 * time.Millisecond: "cpu"} {
		d := New(Host{Name: "n1"}, new(Record))
		d.timerDelay.Store(int64(delay))
		report := kv.MemberReport{Wrong: []kv.Condition{{Name: "disk_latency"}}}
		d.explainSlowWrites(&report, 300*time.Millisecond)
		if got := report.Wrong[0].Name; got != want {
			t.Errorf("timers that are %v late: got %s, want %s", delay, got, want)
		}
	}
}

func TestOneConflictIsOneFinding(t *testing.T) {
	var older, newer Record
	older.setCurrent([]kv.Finding{kv.NewFinding("cluster_conflict", "n1", "n1: a", "")})
	newer.setCurrent([]kv.Finding{kv.NewFinding("cluster_conflict", "", "n2: a", "")})
	if got := diagnose(0, &older, &newer); len(got) != 1 {
		t.Errorf("got %+v, want one finding", got)
	}
}

func TestCurrentFindingsAreFirst(t *testing.T) {
	var r Record
	r.setCurrent([]kv.Finding{kv.NewFinding("disk_space", "n4", "", "")})
	lingers := kv.NewFinding("member_down", "n1", "", "")
	lingers.Ended = now()
	r.setCurrent([]kv.Finding{
		lingers, kv.NewFinding("versions", "", "", ""), kv.NewFinding("crash", "n3", "", ""), kv.NewFinding("disk_low", "n2", "", ""),
	})
	var got []string
	for _, f := range diagnose(time.Hour, &r) {
		got = append(got, f.Kind)
	}
	if want := "[disk_low member_down crash versions disk_space]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}

func TestRemovedMemberHasNoFinding(t *testing.T) {
	found, id := []kv.Finding{{Kind: "member_down", Subject: "n1"}}, kv.MemberID(1)
	if got := withoutRemoved(slices.Clone(found), new(kv.Overview), time.Hour); len(got) != 0 {
		t.Errorf("got %+v after a removal, want nothing", got)
	}
	examine := lingering(func(context.Context) []kv.Finding { return found }, func(string) []kv.MemberID { return []kv.MemberID{id} })
	examine(t.Context())
	found, id = nil, 2
	if got := examine(t.Context()); len(got) != 0 {
		t.Errorf("got %+v after a replacement with the same name, want nothing", got)
	}
}

func TestWhatIsOverExplainsNothingCurrent(t *testing.T) {
	restart := kv.NewFinding("member_down", "n3", "", "")
	restart.Ended = now()
	for _, over := range []kv.Finding{restart, kv.NewFinding("crash", "n3", "", "")} {
		var r Record
		r.setCurrent([]kv.Finding{over, kv.NewFinding("client_port", "n3", "", "")})
		if got := diagnose(0, &r); got[0].Kind != "client_port" || got[0].Symptom {
			t.Errorf("got %+v, want the current finding first", got)
		}
	}
}

func TestEachMemberKeepsItsFinding(t *testing.T) {
	var all []kv.Finding
	for i, name := range []string{"n1", "n2", "n3"} {
		all = append(all, kv.NewFinding("issuer", "ci at "+name, fmt.Sprintf("%s cannot read from port 4%d", name, i), "check it"),
			kv.NewFinding("learner", name, name+" does not respond", "start "+name))
	}
	var r Record
	r.setCurrent(append(all, kv.NewFinding("issuer", "sso at n2", "n2 cannot read from port 40", "check it")))
	if got := diagnose(0, &r); len(got) != 7 || got[1].Problem != "n2 cannot read from port 41" {
		t.Errorf("got %+v, want four issuers and three learners", got)
	}
}

// A member of 0.8.0 sends its record with complete sentences.
func TestRecordWithCompleteSentencesIsRead(t *testing.T) {
	f := kv.NewFinding(kinds.Queue, "mails", "jobs fail", "see them")
	f.Evidence, f.Command = "2 dead", "concord queue ls mails"
	r := new(Record)
	r.setCurrent([]kv.Finding{f})
	h := r.since(0)
	h.Findings[0].Finding = released.Write([]kv.Finding{f})[0]
	h.upgrade()
	got := h.Findings[0].Finding
	if got.Problem != f.Problem || got.Evidence != f.Evidence || got.Next != f.Next || got.Command != f.Command {
		t.Errorf("got %#v, want %#v", got, f)
	}
}
