package reload

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/keys/keymirror"
)

func TestTiming(t *testing.T) {
	const s = time.Second
	keys := keymirror.NewSnapshot(nil)
	accepted, started := Result{Keys: keys}, Result{Keys: keys, New: true}
	notReady := func(context.Context) error { return errors.New("not ready") }
	for name, c := range map[string]struct {
		loop    Loop
		changes int // one per second, from 0
		result  Result
		want    string
	}{
		"burst":   {Loop{Quiet: 2 * s, MaxQuiet: 9 * s}, 3, accepted, "4s read, 4s good"},
		"flood":   {Loop{Quiet: 2 * s, MaxQuiet: 5 * s / 2}, 4, Result{}, "2.5s read, 5s read"},
		"refresh": {Loop{}, 1, Result{Refresh: 6 * s}, "0s read, 6s read"},
		"repeat":  {Loop{}, 1, Result{Keys: keys, Reason: "r", Problem: "bad", Repeat: true}, "0s read, 0s bad, 1s read, 3s read, 7s read"},
		"settle":  {Loop{Settle: 3 * s}, 2, started, "0s read, 1s read, 4s good"},
		"in turn": {Loop{Settle: 3 * s, OneAtATime: true}, 2, started, "0s read, 3s good, 3s read, 6s good"},
		"unready": {Loop{Settle: 3 * s, Ready: notReady}, 1, started, "0s read, 3s not ready"},
		"restart": {Loop{Settle: 3 * s}, 1, Result{Keys: keys, New: true, Restart: true}, "0s read"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var events []string
			began, changed, l := time.Now(), make(chan struct{}, c.changes), c.loop
			note := func(event string) { events = append(events, fmt.Sprint(time.Since(began), " ", event)) }
			l.Changed, l.Print, l.Good = changed, note, func(*keymirror.Snapshot) { note("good") }
			l.Update = func(context.Context) Result {
				note("read")
				return c.result
			}
			for i := range c.changes {
				time.AfterFunc(time.Duration(i)*s, func() { changed <- struct{}{} })
			}
			ctx, cancel := context.WithTimeout(t.Context(), 10*s)
			defer cancel()
			if err := l.Run(ctx); err != nil {
				note(err.Error())
			}
			if got := strings.Join(events, ", "); got != c.want {
				t.Errorf("%s: %s, want %s", name, got, c.want)
			}
		})
	}
}

func TestDueSkipsTheRandomDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		due := make(chan struct{}, 1)
		due <- struct{}{}
		l := Loop{Due: due, Spread: time.Hour, Update: func(context.Context) Result { return Result{Restart: true} }}
		began := time.Now()
		if err := l.Run(t.Context()); err != nil || time.Since(began) != 0 {
			t.Errorf("Run has returned %v after %v, want nil at once", err, time.Since(began))
		}
	})
}

// Files that cannot be written fail only in the turn, so each repetition begins with a wait.
func TestWaitForTheTurnKeepsTheBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var events []string
		began, keys := time.Now(), keymirror.NewSnapshot(nil)
		note := func(event string) { events = append(events, fmt.Sprint(time.Since(began), " ", event)) }
		changed, due := make(chan struct{}, 1), make(chan struct{}, 1)
		hasTurn := false
		l := Loop{Changed: changed, Due: due, Print: note}
		l.Update = func(context.Context) Result {
			if !hasTurn {
				hasTurn = true
				due <- struct{}{}
				return Result{Keys: keys, Waiting: true}
			}
			hasTurn = false
			note("turn")
			return Result{Keys: keys, Reason: "r", Problem: "full", Repeat: true}
		}
		changed <- struct{}{}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if err := l.Run(ctx); err != nil {
			t.Fatal(err)
		}
		const want = "0s turn, 0s full, 1s turn, 3s turn, 7s turn"
		if got := strings.Join(events, ", "); got != want {
			t.Errorf("%s, want %s", got, want)
		}
	})
}
