package limits

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/kv"
)

// hashTime is the duration of the check of a password in these tests.
const hashTime = 100 * time.Millisecond

// tryLogin tries a password that no earlier login has used.
func tryLogin(ctx context.Context, l *loginLimiter, user, from string, right bool) error {
	return tryPassword(ctx, l, user, rand.Text(), from, right)
}

func tryPassword(ctx context.Context, l *loginLimiter, user, password, from string, right bool) error {
	done, err := l.attempt(ctx, user, password, parseAddress(from))
	if err == nil {
		time.Sleep(hashTime)
		done(right)
	}
	return err
}

func TestParallelLogins(t *testing.T) {
	for _, c := range []struct {
		from          string
		names         int
		right         bool
		first, second int64 // checked passwords in two bursts
	}{
		{"10.0.0.1", 1, false, 10, 1},
		{"10.0.0.1", 500, false, 18, 1},
		{"10.0.0.1", 1, true, 500, 500},
		{"10.0.0.1", 500, true, 500, 500},
		{"127.0.0.1", 1, false, 500, 500},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := newLoginLimiter()
			for burst, want := range []int64{c.first, c.second} {
				var checked atomic.Int64
				var running sync.WaitGroup
				for i := range 500 {
					name := fmt.Sprint(i%c.names, burst%c.names)
					running.Go(func() {
						if err := tryLogin(t.Context(), l, name, c.from, c.right); err == nil {
							checked.Add(1)
						} else if !errors.Is(err, kv.ErrTooManyLogins) || kv.NextStep(err) == "" {
							t.Errorf("got %v, want ErrTooManyLogins with a next step", err)
						}
					})
				}
				running.Wait()
				if checked.Load() != want {
					t.Errorf("%+v: checked %d passwords in burst %d, want %d", c, checked.Load(), burst+1, want)
				}
				time.Sleep(maxRejection)
			}
		})
	}
}

// For a day, programs repeat their outdated passwords, and other users mistype theirs now and then.
func TestOutdatedPasswordsLockOutNobodyElse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLoginLimiter()
		for round := range 24 * 12 {
			for _, name := range []string{"proxy", "backup", "cron", fmt.Sprint("typist", round)} {
				_ = tryLogin(t.Context(), l, name, "10.0.0.1", false)
			}
			for name, from := range map[string]string{"database": "10.0.0.1", "proxy": "10.0.0.2"} {
				began := time.Now()
				if err := tryLogin(t.Context(), l, name, from, true); err != nil || time.Since(began) != hashTime {
					t.Fatalf("round %d: %s from %s: got %v after %v, want no penalty", round, name, from, err, time.Since(began))
				}
			}
			time.Sleep(5 * time.Minute)
		}
	})
}

func TestRepeatedPasswordIsNoGuess(t *testing.T) {
	for _, from := range []string{"10.0.0.1", "127.0.0.1"} {
		synctest.Test(t, func(t *testing.T) {
			l := newLoginLimiter()
			for round := range 2000 {
				_ = tryPassword(t.Context(), l, "app", fmt.Sprint("old", round%3), from, false)
				began := time.Now()
				if err := tryPassword(t.Context(), l, "app", "new", from, true); err != nil || time.Since(began) != hashTime {
					t.Fatalf("round %d from %s: got %v after %v, want no penalty", round, from, err, time.Since(began))
				}
				time.Sleep(time.Second)
			}
		})
	}
}

func TestRepetitionsPermitNoMoreGuesses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, user := range []string{"app", ""} { // a browser login has no password
			l := newLoginLimiter()
			guesses := 0
			for guesses < 100 && tryPassword(t.Context(), l, user, strings.Repeat(user, guesses), "10.0.0.1", false) == nil {
				guesses++
				if user != "" {
					_ = tryPassword(t.Context(), l, user, "", "10.0.0.1", false)
				}
			}
			if guesses != freeFailuresPerAddress {
				t.Errorf("user %q: %d guesses were checked, want %d", user, guesses, freeFailuresPerAddress)
			}
		}
	})
}

func TestFailuresElsewhereAndHungIssuersDelayNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLoginLimiter()
		_ = tryLogin(t.Context(), l, "ann", "10.0.0.1", false)
		for range freeFailuresPerAddress {
			_ = tryLogin(t.Context(), l, "ann", "10.0.0.2", false)
			done, err := l.attempt(t.Context(), "", "", parseAddress("10.0.0.1"))
			if err != nil {
				t.Fatal(err)
			}
			defer done(true)
		}
		began := time.Now()
		if err := tryLogin(t.Context(), l, "ann", "10.0.0.1", true); err != nil || time.Since(began) != hashTime {
			t.Errorf("got %v after %v, want no penalty", err, time.Since(began))
		}
	})
}

func TestAbandonedLoginsHoldNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLoginLimiter()
		ctx, cancel := context.WithTimeout(t.Context(), hashTime/2)
		defer cancel()
		var abandoned atomic.Int64
		var running sync.WaitGroup
		for range freeFailuresPerAddress + 5 {
			running.Go(func() {
				if errors.Is(tryLogin(ctx, l, "ann", "10.0.0.1", true), context.DeadlineExceeded) {
					abandoned.Add(1)
				}
			})
		}
		running.Wait()
		if abandoned.Load() != 5 || len(l.sources) != 0 {
			t.Errorf("got %d abandoned logins and %d addresses, want 5 and 0", abandoned.Load(), len(l.sources))
		}
	})
}

func TestLoginSourcesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLoginLimiter()
		for i := range maxLoginSources + 100 {
			_ = tryLogin(t.Context(), l, "ann", fmt.Sprintf("10.0.%d.%d", i/256, i%256), false)
		}
		if len(l.sources) != maxLoginSources {
			t.Errorf("got %d addresses, want %d", len(l.sources), maxLoginSources)
		}
	})
}
