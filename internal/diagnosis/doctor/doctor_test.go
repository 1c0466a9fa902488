package doctor

import (
	"context"
	"crypto/x509"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/kv"
)

func TestFloodDisplacesOnlyItself(t *testing.T) {
	var r, next Record
	dir, log := filepath.Join(t.TempDir(), "d"), r.Logger(slog.New(slog.DiscardHandler))
	r.open(dir)
	log.Error("the cause", "member", kv.MemberID(0xabcdef0123))
	r.setMembers([]kv.Member{{ID: 0xabcdef0123, Name: "n2"}})
	r.setCurrent([]kv.Finding{kv.NewFinding("pause", "n1", "", "")})
	for i := range 5000 {
		log.Warn("an effect", "number", i)
		r.setCurrent([]kv.Finding{kv.NewFinding("refusals", fmt.Sprint(i), "", "")})
	}
	r.save(dir)
	crashed := next.open(dir)
	h := next.since(time.Hour)
	if !crashed || len(h.Events) != 6 || h.Events[0].Text != "the cause, member: n2" || len(next.Counts()) != 0 ||
		len(h.Findings) != 1+maxPerKind || h.Findings[0].Kind != "pause" {
		t.Errorf("crashed: %v, history: %+v", crashed, h)
	}
	next.close(dir)
	if new(Record).open(dir) {
		t.Error("a clean stop counts as a crash")
	}
}

func TestSampleFindsAHotKeyAmongMany(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Sampler
		time.AfterFunc(time.Second, func() {
			ctx := kv.WithCaller(t.Context(), kv.Caller{User: "web"})
			for i := range 10 * maxSampled {
				s.SampleRange(ctx, &kv.Range{Key: fmt.Append(nil, i*min(i%10, 1))}, nil)
			}
		})
		if got := s.sample(); len(got) > maxListed || got[0] != (kv.KeyUse{Key: `"0"`, Operation: "get", Caller: "web", Requests: maxSampled}) {
			t.Errorf("%+v", got)
		}
	})
}

func TestWrongClockOfTheAskedMember(t *testing.T) {
	o := kv.Overview{Leader: 1}
	for i, days := range []time.Duration{0, -400, -400} {
		m := kv.Member{ID: kv.MemberID(i + 1), Name: fmt.Sprint("n", i+1)}
		o.Members = append(o.Members, kv.MemberOverview{Member: m, Report: new(kv.MemberReport), Clock: new(days * 24 * time.Hour)})
	}
	if notes := o.Health().Notes; len(notes) != 1 || !strings.HasPrefix(notes[0], "the clock of n1 is 400d ahead") {
		t.Errorf("%q", notes)
	}
}

func TestCausesPrecedeOnlyTheirOwnEffects(t *testing.T) {
	for _, pair := range [][4]string{
		{"no_majority", "", "pause", "n1"}, {"member_down", "n2", "pause", "n1"}, {"pause", "n2", "member_down", "n2"},
		{"slow_link", "n3", "member_fault", "n3"},
	} {
		if got := kv.MergeFindings([]kv.Finding{{Kind: pair[2], Subject: pair[3]}, {Kind: pair[0], Subject: pair[1]}}); got[0].Kind != pair[0] {
			t.Errorf("%q: %s is first", pair, got[0].Kind)
		}
	}
}

func TestIntermittentFaultRemainsCurrent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		found := []kv.Finding{{Kind: "member_down"}, {Kind: "disk_space"}}
		examine := lingering(func(context.Context) []kv.Finding { return found }, func(string) []kv.MemberID { return nil })
		for _, want := range []int{2, 1, 0} {
			if got := examine(t.Context()); len(got) != want {
				t.Errorf("%+v, want %d findings", got, want)
			}
			found = nil
			time.Sleep(20 * time.Second)
		}
	})
}

func TestRecordKeepsTheFirstMeasurement(t *testing.T) {
	var r Record
	var all kv.Diagnosis
	r.setCurrent([]kv.Finding{kv.NewFinding("memory", "n1", "full", "delete keys")})
	r.setCurrent([]kv.Finding{kv.NewFinding("memory", "n1", "almost repaired", "check the process")})
	r.setCurrent(nil)
	merge(&all, new(kv.MemberOverview), &Response{History: r.since(time.Hour)}, time.Hour)
	if all.Events[0].Text != "begins: full" || all.Findings[0].Next != "delete keys" {
		t.Errorf("%+v", all)
	}
}

func TestSampleCountsTheBranchThatHasRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Sampler
		time.AfterFunc(time.Second, func() {
			s.SampleTxn(kv.WithCaller(t.Context(), kv.Caller{User: "web"}), &kv.Txn{
				Compare: []kv.Compare{{Key: []byte("if")}},
				Success: []kv.Op{{Kind: kv.OpPut, Key: []byte("then")}}, Failure: []kv.Op{{Kind: kv.OpPut, Key: []byte("else")}},
			}, new(kv.TxnResult))
		})
		if got := s.sample(); len(got) != 2 || got[0].Key != `"else"` || got[1].Key != `"if"` {
			t.Errorf("%+v", got)
		}
	})
}

func TestExpiredCertificateOfAnotherMember(t *testing.T) {
	m := kv.MemberOverview{Connected: true, Err: x509.CertificateInvalidError{Reason: x509.Expired}.Error()}
	if got := m.Findings(); got[0].Kind != "certificate_expired" {
		t.Errorf("%+v", got)
	}
}

func TestPanicEndsOnlyItsCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := new(Record)
		d := New(Host{Log: r.Logger(slog.New(slog.DiscardHandler))}, r)
		d.publish("own", []kv.Finding{kv.NewFinding(kinds.DiskLow, "n1", "", "")})
		runs := 0
		d.keepRunning(t.Context(), "data", func() {
			runs++
			if runs == 1 {
				d.publish("data", []kv.Finding{kv.NewFinding(kinds.Queue, "mails", "", "")})
				panic("CANARY")
			}
		})
		if counts := r.Counts(); runs != 2 || len(counts) != 1 || counts[kinds.DiskLow] != 1 {
			t.Errorf("got %d runs and the findings %v, want 2 runs and only the finding of the other check", runs, counts)
		}
		checkFound(t, r.warnings.findings("n1"), "a diagnostic check panicked, task: data;")
	})
}
