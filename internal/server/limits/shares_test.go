package limits

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/kv"
)

// connect opens a connection with a call in progress. All connections have the same address.
func connect(l *Limits, user string) (*Account, gate.Client) {
	conn, _ := net.Pipe()
	c := l.Admit(conn)
	if c == nil {
		return nil, gate.Client{}
	}
	c.opened = time.Time{}
	c.RequestStarted()
	l.open.assign(c, l.named(user).caller)
	return c, gate.Client{Credentials: gate.Credentials{Certificate: user}, Origin: gate.Origin{Conn: c.ID()}}
}

func TestSharedLimitsHitTheHeaviestCaller(t *testing.T) {
	var log strings.Builder
	l := New(Options{Connections: 101, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	var heavy gate.Client
	for range 100 {
		_, heavy = connect(l, "heavy")
	}
	conn, light := connect(l, "light")
	conn.AddQueued(10 * connMemory) // the newest and the largest connection
	budget := l.open.used.Load()
	l.open.limitMemory(budget)
	if _, err := l.AddWatch(t.Context(), heavy); !errors.Is(err, kv.ErrTooManyWatches) || !strings.Contains(err.Error(), "memory") {
		t.Errorf("watch of the heavy caller: %v, want an error about memory", err)
	}
	if _, err := l.AddWatch(t.Context(), light); err != nil {
		t.Errorf("watch of the light caller: %v", err)
	}
	if _, err := l.StreamMemory(light.Origin).Add(1000); err != nil {
		t.Errorf("filter of the light caller: %v", err)
	}
	if closed := l.open.limitMemory(budget); closed != 1 || conn.aborted.Load() {
		t.Errorf("%d connections were closed, including that of the light caller: %v", closed, conn.aborted.Load())
	}
	l.open.limitMemory(2 * budget)
	for range 3 {
		if c, _ := connect(l, "light"); c == nil || conn.aborted.Load() {
			t.Error("the limit of connections has hit the light caller")
		}
	}
	for _, want := range []string{`caller=heavy cause="the member's memory`, `cause="clients use too much memory" caller=heavy`} {
		if !strings.Contains(log.String(), want) {
			t.Errorf("the log lacks %s:\n%s", want, &log)
		}
	}
}

func TestLimitOfAnAddressHitsItsHeaviestCaller(t *testing.T) {
	const limit = 40
	var log strings.Builder
	l := New(Options{Clients: Config{Connections: limit}, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	for range limit - 1 {
		connect(l, "heavy")
	}
	first, _ := connect(l, "light")
	if second, _ := connect(l, "light"); second == nil || first.aborted.Load() {
		t.Error("the limit has hit the light caller")
	}
	for _, want := range []string{
		fmt.Sprintf("cause=%q caller=heavy", causeAddress),
		fmt.Sprintf("remote=%v setting=--max-connections-per-address", first.conn.RemoteAddr()),
	} {
		if !strings.Contains(log.String(), want) {
			t.Errorf("the log lacks %s:\n%s", want, &log)
		}
	}
}

// Without credentials, the address is the only caller, so closed connections would help nobody
// else.
func TestLimitOfAnAddressKeepsAnonymousConnections(t *testing.T) {
	const limit = 40
	l := New(Options{Clients: Config{Connections: limit}})
	for range limit {
		c, _ := connect(l, "")
		l.open.assign(c, l.anonymous(gate.Origin{Addr: c.conn.RemoteAddr()}).caller)
	}
	if c, _ := connect(l, ""); c != nil || l.open.closing.Load() > 0 {
		t.Errorf("accepted: %v, closed: %d; want a rejection", c != nil, l.open.closing.Load())
	}
}

func TestRejectedConnectionNamesItsCause(t *testing.T) {
	for cause, o := range map[string]Options{causeMemory: {}, causeConnections: {Connections: 1}, causeAddress: {Clients: Config{Connections: 1}}} {
		var log strings.Builder
		o.Logger = slog.New(slog.NewTextHandler(&log, nil))
		l := New(o)
		connect(l, "a")
		l.open.limitMemory(2 * connMemory)
		if c, _ := connect(l, "a"); c != nil || !strings.Contains(log.String(), fmt.Sprintf("cause=%q", cause)) {
			t.Errorf("accepted: %v, log %q; want a rejection with the cause %q", c != nil, &log, cause)
		}
	}
}

func TestRegistryIsBounded(t *testing.T) {
	l := New(Options{})
	watcher := l.named("watcher")
	watcher.watches.Add(1)
	for i := range uint64(maxTokens + 10) {
		l.callers.addToken(i, l.named(fmt.Sprint(i)))
	}
	if callers, tokens := len(l.Callers()), len(l.callers.tokens); callers != maxCallers || tokens != maxTokens {
		t.Errorf("%d callers and %d tokens, want %d and %d", callers, tokens, maxCallers, maxTokens)
	}
	l.callers.measure(time.Now().Add(forgetAfter))
	if got, want := l.Callers(), []kv.CallerUsage{{Name: "watcher", Watches: 1, Cost: new(kv.CallerCost)}}; !reflect.DeepEqual(got, want) {
		t.Errorf("after an hour, %d callers remain, want only %v", len(got), want)
	}
}

// A new rate applies to the messages of a stream that was opened before.
func TestRateOfToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var own kv.TokenLimits
		l := New(Options{TokenLimits: func(uint64) (kv.TokenLimits, bool) { return own, true }})
		s := sender{caller: l.named("token:a").caller, mark: 7}
		for rate, want := range map[int64]time.Duration{0: 0, 10: 2 * time.Second} {
			own.Rate = rate
			start := time.Now()
			for range 30 {
				if err := l.admitMessage(t.Context(), s); err != nil {
					t.Fatal(err)
				}
			}
			if got := time.Since(start); got != want {
				t.Errorf("30 messages at the rate %d took %v, want %v", rate, got, want)
			}
		}
		own.Suspended = true
		if l.admitMessage(t.Context(), s) == nil {
			t.Error("a suspended token can use its stream")
		}
		l.callers.measure(time.Now())
		want := kv.CallerUsage{Name: "token:a", Requests: 61, RequestRate: 30.5, Rejected: 1, RejectedRate: 0.5}
		got := l.Callers()[0]
		want.Cost = got.Cost
		if got != want || got.Cost.Refusals["TOKEN_SUSPENDED"] != 1 {
			t.Errorf("usage %+v, want %+v", got, want)
		}
	})
}
