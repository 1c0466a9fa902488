package grpcwire

import (
	"bytes"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"

	"github.com/concord-kv/concord/internal/server/grpcwire/http2test"
	"github.com/concord-kv/concord/internal/server/limits"
	"github.com/concord-kv/concord/kv"
)

func TestBacklogPausesTheReader(t *testing.T) {
	const delay = 10 * time.Millisecond
	sendStatus := func(p *Parser) {
		var wire bytes.Buffer
		_ = http2.NewFramer(&wire, nil).WriteHeaders(http2.HeadersFrameParam{StreamID: 1, EndStream: true}) // a buffer does not fail
		p.OnWrite(wire.Bytes())
	}
	for name, c := range map[string]struct {
		calls uint32
		event func(*Parser)
		want  time.Duration
	}{
		"few calls":        {maxBacklog - 1, func(*Parser) {}, 0},
		"no progress":      {maxBacklog, func(*Parser) {}, maxReadPause},
		"a handler starts": {maxBacklog, func(p *Parser) { p.setBacklog(1, false) }, delay},
		"a status is sent": {maxBacklog, sendStatus, delay},
		"closed":           {maxBacklog, (*Parser).Close, delay},
		"too few start":    {maxBacklog + 1, func(p *Parser) { p.setBacklog(1, false) }, maxReadPause},
	} {
		synctest.Test(t, func(t *testing.T) {
			var wire bytes.Buffer
			client := http2test.NewClient(t, &wire)
			for i := range c.calls {
				must(t, client.OpenStream(2*i+1))
			}
			p := newTestParser(t)
			p.OnRead(wire.Bytes()[len(Preface):])
			defer time.AfterFunc(delay, func() { c.event(p.Parser) }).Stop()
			began := time.Now()
			p.BeforeRead()
			if paused := time.Since(began); paused != c.want {
				t.Errorf("%s: the reader has paused for %v, want %v", name, paused, c.want)
			}
		})
	}
}

// fullMember has a limit of 64 MiB, and gives its clients 8 MiB.
type fullMember struct{ kv.StatsReporter }

func (fullMember) Figures() kv.Stats {
	return kv.Stats{Memory: kv.MemoryStats{Limit: 64 << 20, Full: true}}
}

func TestRefusedRequestPausesTheReaderWhileMemoryIsScarce(t *testing.T) {
	const delay = 5 * scarceInterval
	for used, isScarce := range map[int64]bool{1 << 20: false, 7600 << 10: true} {
		synctest.Test(t, func(t *testing.T) {
			l := limits.New(limits.Options{Stats: fullMember{}, Clients: limits.Config{ArrivingBytes: 100_000}})
			go l.Run(t.Context())
			synctest.Wait()
			conn, _ := net.Pipe()
			p := newTestParser(t)
			p.account = l.Admit(conn)
			p.account.AddQueued(used)
			request := p.account.NewRequest()
			request.Count(200_000)
			request.Enforce()
			defer time.AfterFunc(delay, request.Release).Stop()
			began := time.Now()
			p.BeforeRead()
			paused := time.Since(began)
			if hasWaited := paused >= delay; hasWaited != isScarce || paused > delay+scarceInterval {
				t.Errorf("with %d KiB in use, the reader has paused for %v", used>>10, paused)
			}
		})
	}
}

func TestReadEndsAtTheBacklog(t *testing.T) {
	const calls = 500
	var wire bytes.Buffer
	client := http2test.NewClient(t, &wire)
	for i := range uint32(calls) {
		must(t, client.OpenStream(2*i+1))
	}
	p := newTestParser(t)
	rest := p.OnRead(wire.Bytes()[len(Preface):])
	if len(p.calls) != stopBacklog {
		t.Errorf("the first read has started %d calls, want %d", len(p.calls), stopBacklog)
	}
	rest = p.OnRead(rest)
	if len(rest) > 0 || len(p.calls) != calls {
		t.Errorf("a read during a lasting backlog has left %d bytes, and %d calls run", len(rest), len(p.calls))
	}
}
