package limits

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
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
		if f.Severity != kv.SeverityInfo || !strings.Contains(found[0].String(), want) {
			t.Errorf("got the %s %v, want the info %q", f.Severity, f, want)
		}
	}
}

func TestWhatAProgramMayIntendIsAtMostAnInfo(t *testing.T) {
	for name, c := range map[string]struct {
		act  func(*Limits)
		want string
	}{
		"deletion":     {func(l *Limits) { l.Deleted(diagnosis.Actor{Name: "web"}, 100, 2) }, "deleted 100 keys"},
		"large list":   {func(l *Limits) { l.checkReceiveLimit(t.Context(), l.named("web"), 5<<20) }, "only 4 MiB"},
		"small list":   {func(l *Limits) { l.checkReceiveLimit(t.Context(), l.named("web"), 3<<20) }, ""},
		"large reads":  {func(l *Limits) { l.charge(l.named("web"), "Range", 0, 7<<20) }, "large responses"},
		"short leases": {func(l *Limits) { l.Expired("web", time.Second, 100) }, "TTL of 1s"},
		"long leases":  {func(l *Limits) { l.Expired("web", time.Hour, 500) }, ""},
		"late renewal": {func(l *Limits) { l.FailedIn("LeaseKeepAlive", gate.Client{}, kv.ErrLeaseNotFound) }, "lease not found"},
		"login page":   {func(l *Limits) { l.FailedIn("GET /v1/auth/self", gate.Client{}, kv.ErrUserEmpty) }, ""},
		"expired login": {func(l *Limits) {
			l.Failed(gate.Client{Credentials: gate.TokenCredentials("eyJhbGciOiJIUzI1NiJ9.eyJleHAiOjF9.c2lnbmVk")}, kv.ErrInvalidAuthToken)
		}, "login expired"},
		"watches of a fleet": {func(l *Limits) {
			for range 150 {
				remove, _ := l.addWatch(t.Context(), l.named("web"))
				remove()
			}
		}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := New(Options{})
				for range 10 {
					c.act(l)
					time.Sleep(rateInterval)
					l.callers.measure(time.Now())
				}
				wantInfo(t, l, c.want)
				time.Sleep(6 * time.Minute)
				wantInfo(t, l, "")
			})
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
		synctest.Test(t, func(t *testing.T) {
			l := New(Options{Clients: Config{Watches: 7}})
			l.NoteRight("Snapshot", kv.TakeBackup)
			for range 5 {
				l.FailedIn("Snapshot", gate.Client{Credentials: gate.TokenCredentials(c.token)}, c.err)
				time.Sleep(time.Second)
			}
			if text := fmt.Sprint(l.Findings()); !strings.Contains(text, want) || strings.Contains(text, "CANARY") {
				t.Errorf("got %s, want %q", text, want)
			}
		})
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

func TestDetailBelongsToTheLatestCause(t *testing.T) {
	l := New(Options{})
	for _, r := range []diagnosis.Refusal{{Cause: "a key", Detail: "app/a"}, {Cause: "a role"}} {
		r.Kind = kinds.Refusals
		for range 50 {
			l.Refused(&net.TCPAddr{}, &r)
		}
		if got := l.Findings()[0].Detail; got != r.Detail {
			t.Errorf("%s: got the detail %q", r.Cause, got)
		}
	}
}
