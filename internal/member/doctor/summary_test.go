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
	"github.com/concord-kv/concord/kv"
)

// diagnose returns the findings of the records, as the command doctor gets them.
func diagnose(since time.Duration, records ...*Record) []kv.Finding {
	var all kv.Diagnosis
	measured := map[problem]bool{}
	for _, r := range records {
		h := r.since(since)
		h.markMeasured(measured)
		merge(&all, new(kv.MemberOverview), &Response{History: h}, since)
	}
	return summarize(all.Findings, measured)
}

func TestSymptomsFollowTheirCause(t *testing.T) {
	ended := func(kind, subject string, minutesAgo int64) kv.Finding {
		began := now() - minutesAgo*60_000
		return kv.Finding{Kind: kind, Subject: subject, Began: began, Ended: began + 20_000, Millis: 20_000}
	}
	current := func(kind, subject string) kv.Finding { return kv.NewFinding(kind, subject, "", "") }
	for want, all := range map[string][]kv.Finding{
		"[cpu >slow_link >slow_requests quota]": {
			current("slow_requests", ""), current("slow_link", "n1"), current("quota", "n1"), current("cpu", "n1"),
		},
		"[cpu slow_link]":        {current("cpu", "n1"), current("slow_link", "n2")},
		"[peer_port >no_report]": {current("no_report", "n2"), current("peer_port", "n2")},
		"[crash >member_down >leader]": {
			ended("leader", "n1", 60), ended("member_down", "n2", 60), ended("crash", "n2", 60),
		},
		"[member_down >slow_link >member_fault]": {current("slow_link", "n3"), current("member_fault", "n3"), current("member_down", "n3")},
		"[slow_link >member_fault member_down]":  {current("slow_link", "n3"), current("member_fault", "n3"), ended("member_down", "n3", 0)},
		"[disk_latency >member_fault]":           {current("member_fault", "n3"), current("disk_latency", "n3")},
		"[member_fault disk_latency]":            {current("member_fault", "n3"), ended("disk_latency", "n3", 0)},
		"[descriptors >disk_writes]":             {current("disk_writes", "n3"), current("descriptors", "n3")},
		"[leader cpu]":                           {current("cpu", "n3"), current("leader", "")},
		"[restarts >elections]":                  {current("elections", ""), current("restarts", "n3")},
		"[certificate_expired clock]":            {current("certificate_expired", "n3:a.pem"), current("clock", "n3")},
		"[settings >refusals quota]": {
			kv.NewFinding("refusals", "web", "", "raise max-request-bytes"), current("quota", "a"),
			kv.NewFinding("settings", "max-request-bytes", "the setting max-request-bytes differs", ""),
		},
		"[crash member_down]": {ended("member_down", "n2", 300), ended("member_down", "n2", 60), ended("crash", "n2", 60)},
		"[member_down pause]": {ended("pause", "n2", 1), current("member_down", "n2")},
	} {
		var got []string
		for _, f := range summarize(all, nil) {
			if f.Symptom {
				f.Kind = ">" + f.Kind
			}
			got = append(got, f.Kind)
		}
		if fmt.Sprint(got) != want {
			t.Errorf("got %v, want %s", got, want)
		}
	}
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
		measure := func(seconds int, problems ...string) {
			found = nil
			for _, problem := range problems {
				found = append(found, kv.NewFinding("member_down", "n3", problem, ""))
			}
			for range seconds {
				current := examine(t.Context())
				first.setCurrent(current)
				second.setCurrent(current)
				time.Sleep(time.Second)
			}
		}
		for range 2 {
			measure(20, "n3 has not responded for 2s (no route to host)")
			measure(3, "n3 has not responded for 1s (this member is starting)")
			measure(60)
		}
		got := diagnose(time.Hour, &first, &second)
		if len(got) != 1 || got[0].Count != 2 || got[0].Millis != 46_000 || got[0].Problem != "n3 has not responded (no route to host)" {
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

func TestLostMajorityNamesABlockedPort(t *testing.T) {
	got := summarize([]kv.Finding{kv.NewFinding("no_majority", "", "lost", "start"), kv.NewFinding("link", "n1", "n2 runs", "open")}, nil)[0]
	if got.Problem != "lost; n2 runs" || got.Next != "open; if the majority is still missing: start" {
		t.Errorf("got %+v", got)
	}
}

func TestOldDeadLetterFollowsLiveProblem(t *testing.T) {
	for age, want := range map[time.Duration]string{time.Minute: "queue", 4 * time.Minute: "client_errors"} {
		dead := kv.NewFinding("queue", "mails", "", "")
		dead.Began, dead.Millis = now()-age.Milliseconds(), age.Milliseconds()
		all := summarize([]kv.Finding{dead, kv.NewFinding("client_errors", "web", "", "")}, map[problem]bool{problemOf(dead): true})
		if all[0].Kind != want {
			t.Errorf("after %v: got %s first, want %s", age, all[0].Kind, want)
		}
	}
}
