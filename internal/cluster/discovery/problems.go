package discovery

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"regexp"
	"slices"
	"sync"
	"time"
)

// maxProblems is the maximum number of failures that are tracked at the same time.
// There can be one per seed address, DNS name and interface.
const maxProblems = 512

// logDelay is how long a discovery failure must last before it is logged. Processes that start
// together are not reachable immediately, and a new network interface has no address at first.
const logDelay = 3 * time.Second

// problems tracks failures that persist, so that each is logged once when it starts and
// once when it ends.
type problems struct {
	logger *slog.Logger

	mu      sync.Mutex
	current map[[2]string]*problem // by source and target
}

type problem struct {
	Problem
	logged bool
}

func newProblems(logger *slog.Logger) *problems {
	return &problems{logger: logger, current: map[[2]string]*problem{}}
}

// report records the result of using target (an address, DNS name, file or network interface) in
// the given discovery source. err is nil after success.
func (p *problems) report(source, target string, err error) {
	key := [2]string{source, target}
	p.mu.Lock()
	defer p.mu.Unlock()
	old := p.current[key]
	args := []any{"source", source, "target", target}
	if target == "" {
		args = args[:2]
	}
	if err == nil {
		delete(p.current, key)
		if old != nil && old.logged {
			p.logger.Info("discovery: a source of member addresses works again", args...)
		}
		return
	}
	if old == nil {
		if len(p.current) >= maxProblems {
			return
		}
		old = &problem{Problem: Problem{Source: source, Target: target, Err: err, Since: time.Now()}}
		p.current[key] = old
	}
	if rootCause(old.Err) != rootCause(err) {
		old.logged = false // a different error is logged again
	}
	old.Err = err
	permanent := target == "" || isPermanent(err)
	tooEarly := !permanent && time.Since(old.Since) < logDelay
	if old.logged || tooEarly {
		return
	}
	old.logged = true
	level := slog.LevelInfo
	if permanent {
		level = slog.LevelWarn
	}
	p.logger.Log(context.Background(), level, "discovery: source failed", append(args, "error", err)...)
}

// isPermanent reports whether err is a failure that will not end by itself, such as a rejected
// certificate.
func isPermanent(err error) bool {
	var lasting interface{ Permanent() bool }
	return errors.As(err, &lasting) && lasting.Permanent()
}

// retain deletes the recorded failures of a discovery source whose target (an address or name) is
// no longer in use.
func (p *problems) retain(source string, inUse func(target string) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.current, func(key [2]string, _ *problem) bool { return key[0] == source && key[1] != "" && !inUse(key[1]) })
}

func (p *problems) list() []Problem {
	p.mu.Lock()
	defer p.mu.Unlock()
	var out []Problem
	for _, failure := range p.current { // sorted below
		out = append(out, failure.Problem)
	}
	slices.SortFunc(out, func(a, b Problem) int {
		return cmp.Or(cmp.Compare(a.Source, b.Source), cmp.Compare(a.Target, b.Target))
	})
	return out
}

// localAddr matches the local address in the text of a network error.
var localAddr = regexp.MustCompile(`\S+->`)

// rootCause returns the text of the innermost error. It removes local addresses, because
// their ports differ between attempts.
func rootCause(err error) string {
	if dns, ok := errors.AsType[*net.DNSError](err); ok {
		switch {
		case dns.IsNotFound:
			return "name not found"
		case dns.IsTimeout:
			return "DNS timeout"
		}
		return "DNS"
	}
	for {
		inner := errors.Unwrap(err)
		if inner == nil {
			return localAddr.ReplaceAllString(err.Error(), "")
		}
		err = inner
	}
}

// jitter returns a random duration from 80 % to 120 % of d, so that processes that start
// together do not send at the same time.
func jitter(d time.Duration) time.Duration {
	return d*4/5 + rand.N(max(d*2/5, 1))
}
