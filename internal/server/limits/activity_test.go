package limits

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/kv"
)

// wantInfo expects only infos, the first with the given text. An empty text means none.
func wantInfo(t *testing.T, l *Limits, want string) {
	t.Helper()
	found := l.Findings()
	if (len(found) == 0) != (want == "") {
		t.Fatalf("got %v, want %q", found, want)
	}
	for _, f := range found {
		if f.Severity != kv.SeverityInfo || !strings.Contains(found[0].Problem, want) {
			t.Errorf("got the %s %v, want the info %q", f.Severity, f, want)
		}
	}
}

func TestHabitsNeedRateShareAndDuration(t *testing.T) {
	web := wiring.Actor{Name: "web"}
	conflict := func(l *Limits) { l.Conflict(web) }
	var conn gate.ConnID
	for name, c := range map[string]struct {
		act                     func(*Limits)
		times, requests, rounds int
		want                    string
	}{
		"storm":        {conflict, 20, 40, 5, "100 writes whose comparison was false in 10s"},
		"burst":        {conflict, 1000, 1000, 2, ""},
		"polling":      {conflict, 4, 4, 20, ""},
		"small share":  {conflict, 20, 400, 20, ""},
		"cleanup":      {func(l *Limits) { l.Deleted(web, 1, 2) }, 50, 50, 2, "deleted 100 keys"},
		"lost key":     {func(l *Limits) { l.Missed(web) }, 1, 1, 10, "10 reads that found no key"},
		"optional key": {func(l *Limits) { l.Missed(web) }, 5, 10, 20, ""},
		"large list":   {func(l *Limits) { l.checkReceiveLimit(t.Context(), l.named("web"), 5<<20) }, 1, 1, 5, "only 4 MiB"},
		"small list":   {func(l *Limits) { l.checkReceiveLimit(t.Context(), l.named("web"), 3<<20) }, 1, 1, 20, ""},
		"turnover":     {func(l *Limits) { l.Deleted(web, 1, 2) }, 50, 100, 20, ""},
		"leak":         {func(l *Limits) { _, _ = l.addWatch(l.named("web"), 0) }, 20, 20, 10, "200 more watches"},
		"watch churn": {func(l *Limits) {
			remove, _ := l.addWatch(l.named("web"), 0)
			remove()
		}, 50, 50, 10, "ended 500 watches"},
		"connection churn": {func(l *Limits) {
			conn++
			l.recognize(gate.Client{Origin: gate.Origin{Conn: conn}}).noteOrigin(1)
		}, 100, 0, 5, "500 connections"},
		"short leases": {func(l *Limits) { l.Expired("web", time.Second, 1) }, 1, 0, 5, "TTL of 1s"},
		"long leases":  {func(l *Limits) { l.Expired("web", time.Hour, 500) }, 1, 0, 20, ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := New(Options{})
				for range c.rounds {
					l.named("web").requests.Add(int64(c.requests))
					for range c.times {
						c.act(l)
					}
					time.Sleep(rateInterval)
					l.callers.measure(time.Now())
				}
				wantInfo(t, l, c.want)
				time.Sleep(lossMemory + time.Second)
				wantInfo(t, l, "")
			})
		})
	}
}

func TestOnlyRegularEndsOfStreamsAreCuts(t *testing.T) {
	for want, ages := range map[string][]time.Duration{"after 5s without data": {5, 5, 5}, "after 1m0s": {60, 60, 60}, "": {3, 9, 5, 7, 2}} {
		synctest.Test(t, func(t *testing.T) {
			l := New(Options{})
			conn, _ := net.Pipe()
			account := l.Admit(conn)
			account.ReadFailed(io.EOF)
			s := l.recognize(gate.Client{Origin: gate.Origin{Conn: account.ID()}})
			for _, age := range ages {
				ended := l.timeStream(s)
				time.Sleep(age * time.Second)
				l.Findings()
				ended()
			}
			wantInfo(t, l, want)
		})
	}
}

func TestRareRefusalsAreAnInfoIfPeriodic(t *testing.T) {
	for want, pauses := range map[string][]time.Duration{"every 1m0s": {60, 60, 60, 60, 60, 60, 60, 60}, "": {40, 90, 50, 70, 35, 100}} {
		synctest.Test(t, func(t *testing.T) {
			l := New(Options{})
			for _, pause := range pauses {
				time.Sleep(pause * time.Second)
				l.Findings()
				l.Failed(gate.Client{}, kv.ErrUserEmpty)
			}
			wantInfo(t, l, want)
		})
	}
}

func TestRefusalNamesItsDetail(t *testing.T) {
	for want, c := range map[string]struct {
		token string
		err   error
	}{
		"the role concord:backup": {"", kv.ErrPermissionDenied},
		"--max-watches 7":         {"", kv.ErrTooManyWatches},
		"token is empty":          {"Bearer", kv.ErrInvalidAuthToken},
		"incomplete":              {kv.TokenPrefix + "CANARY", kv.ErrInvalidAuthToken},
		"Basic":                   {"Basic CANARY", kv.ErrInvalidAuthToken},
		"login token has expired": {"CANARY.7", kv.ErrInvalidAuthToken},
		"expired at 1970":         {"eyJhbGciOiJIUzI1NiJ9.eyJleHAiOjF9.CANARY00", kv.ErrInvalidAuthToken},
	} {
		l := New(Options{Clients: Config{Watches: 7}})
		l.NoteRight("Snapshot", kv.TakeBackup)
		for range 50 {
			l.FailedIn("Snapshot", gate.Client{Credentials: gate.TokenCredentials(c.token)}, c.err)
		}
		if text := fmt.Sprint(l.Findings()); !strings.Contains(text, want) || strings.Contains(text, "CANARY") {
			t.Errorf("got %s, want %q", text, want)
		}
	}
}

// An undo to a point in time would also revert the later writes of other callers.
func TestAdviceUndoesOnlyTheDeletions(t *testing.T) {
	if next := habitRules[deleting].next; !strings.Contains(next, "undo REV") || strings.Contains(next, "--at") {
		t.Errorf("got the advice %q", next)
	}
}

func TestLoginThatTimesOutInItsDelayIsAFinding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(Options{})
		from := gate.Origin{Addr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}}
		for i := range 30 {
			ctx, cancel := context.WithTimeout(t.Context(), maxDelay/2)
			if done, err := l.StartLogin(ctx, from, "web", fmt.Sprint(i)); err == nil {
				done(false)
			}
			cancel()
		}
		if got := fmt.Sprint(l.Findings()); !strings.Contains(got, "wrong passwords") {
			t.Errorf("got %s", got)
		}
	})
}

// etcdctl logs in within its dial timeout.
func TestCorrectedPasswordWorksWithinTwoSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(Options{})
		for failures := range 30 {
			began := time.Now()
			done, err := l.StartLogin(t.Context(), gate.Origin{Addr: &net.TCPAddr{IP: net.IPv6loopback}}, "web", "secret")
			if took := time.Since(began) + hashTime; err != nil || took >= 2*time.Second {
				t.Fatalf("after %d failures, a login takes %v (%v)", failures, took, err)
			}
			done(false)
		}
	})
}

func TestMissedReadDoesNotAllocate(t *testing.T) {
	l := New(Options{})
	for _, name := range []string{"", "web"} {
		by := wiring.Actor{Name: name, Address: netip.IPv6Loopback(), Key: []byte("a")}
		if got := testing.AllocsPerRun(100, func() { l.Missed(by) }); got != 0 {
			t.Errorf("caller %q: got %v allocations", name, got)
		}
	}
}

func TestDetailBelongsToTheLatestCause(t *testing.T) {
	l := New(Options{})
	for _, r := range []wiring.Refusal{{Cause: "a key", Detail: "app/a"}, {Cause: "a role"}} {
		r.Kind = wiring.Refusals
		for range 50 {
			l.Refused(&net.TCPAddr{}, &r)
		}
		if got := l.Findings()[0].Detail; got != r.Detail {
			t.Errorf("%s: got the detail %q", r.Cause, got)
		}
	}
}
