//go:build linux

package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// queryTimeout is the time after which a DNS query has failed.
const queryTimeout = 2 * time.Second

// answer is the content of a DNS response for a service.
type answer struct {
	addrs       []string // sorted
	massFailure bool
}

func (a answer) String() string { return fmt.Sprintf("%v (mass failure: %t)", a.addrs, a.massFailure) }

// query returns the A records of a service from one DNS server. An unknown service has no
// addresses.
func query(ctx context.Context, server, name string) (a answer, _ error) {
	question := new(dns.Msg).SetQuestion(name+".service.concord.", dns.TypeA).SetEdns0(1232, false)
	response, _, err := (&dns.Client{Timeout: queryTimeout}).ExchangeContext(ctx, question, server)
	if err != nil {
		return a, err
	}
	if response.Rcode != dns.RcodeSuccess && response.Rcode != dns.RcodeNameError || response.Truncated {
		return a, fmt.Errorf("%s responded with %s", server, &response.MsgHdr)
	}
	for _, record := range response.Answer {
		if record, ok := record.(*dns.A); ok {
			a.addrs = append(a.addrs, record.A.String())
		}
	}
	slices.Sort(a.addrs)
	if opt := response.IsEdns0(); opt != nil {
		a.massFailure = slices.ContainsFunc(opt.Option, func(option dns.EDNS0) bool {
			e, ok := option.(*dns.EDNS0_EDE)
			return ok && e.InfoCode == dns.ExtendedErrorCodeStaleAnswer && strings.HasPrefix(e.ExtraText, "mass failure")
		})
	}
	return a, nil
}

// checkAnswer returns an error unless each running member returns the expected DNS answer for the
// named service.
func (t *test) checkAnswer(ctx context.Context, name string, want answer) error {
	for i, m := range t.Members {
		if m.Process == nil {
			continue
		}
		got, err := query(ctx, memberAddrs(dnsPort)[i], name)
		if err != nil {
			return fmt.Errorf("query %s: %w", m.Name, err)
		}
		if got.String() != want.String() {
			return fmt.Errorf("%s returned %v for %s, want %v", m.Name, got, name, want)
		}
	}
	return nil
}

// awaitAnswer waits until each running member returns the expected DNS answer for the named
// service.
func (t *test) awaitAnswer(ctx context.Context, name string, want answer) error {
	return cluster.Retry(ctx, patience, func(ctx context.Context) error { return t.checkAnswer(ctx, name, want) })
}

// holdAnswer checks that all running members return the expected DNS answer for the whole duration.
func (t *test) holdAnswer(ctx context.Context, name string, want answer, duration time.Duration) error {
	for began := time.Now(); time.Since(began) < duration; {
		if err := t.checkAnswer(ctx, name, want); err != nil {
			return fmt.Errorf("after %v: %w", time.Since(began).Round(time.Millisecond), err)
		}
		if err := cluster.Pause(ctx, 20*time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}
