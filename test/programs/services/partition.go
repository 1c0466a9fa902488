//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// forwarders contains the addresses of dnsmasq, Unbound and CoreDNS.
var forwarders = []string{"127.0.0.1:5301", "127.0.0.1:5302", "127.0.0.1:" + forwarderPort}

// partition checks that DNS resolvers and HAProxy avoid a member that is cut off from the leader.
// It also checks that they keep working when the whole cluster has no leader.
func (t *test) partition(ctx context.Context) (failure error) {
	defer func() { failure = errors.Join(failure, reconnect()) }() // later parts use the same addresses
	var in [2]*instance
	for i := range in {
		var err error
		if in[i], err = t.startInstance("web", byTest); err != nil {
			return err
		}
	}
	majority, err := client.New(client.Config{Endpoints: memberAddrs(clientPort)[1:]})
	if err != nil {
		return err
	}
	defer majority.Close()
	put := func(name string, in *instance) error {
		return cluster.Retry(ctx, patience, func(ctx context.Context) error {
			_, err := service.Put(ctx, majority, service.Instance{Service: name, ID: "a", Address: in.addr, Port: instancePort}, time.Hour)
			return err
		})
	}
	old, moved, members := in[0], in[1], strings.Join(memberAddrs(dnsPort), ",")
	return runSteps(
		step{"n1 restarts with its own group ID", func() error { return t.restartWithGroup(ctx) }},
		step{"all clients find the instance", func() error {
			err := errors.Join(put("web", old), t.startDNSMasq(members), t.startUnbound(members), t.startCoreDNS(members), t.startHAProxy())
			return errors.Join(err, holdForwarded(ctx, query, old, 1, "web"))
		}},
		step{"n1 loses its peers, the instance moves, and a new service starts", func() error {
			return errors.Join(t.cutOff(ctx, 0), put("web", moved), put("api", moved))
		}},
		step{"no client receives the old address or a denial", func() error { return holdForwarded(ctx, query, moved, 100, "web", "api") }},
		step{"n1 returns", func() error {
			return errors.Join(reconnect(), t.awaitAnswer(ctx, "api", answer{addrs: []string{moved.addr}}))
		}},
		step{"all clients receive the last addresses while no member has a leader", func() error {
			return errors.Join(t.cutOff(ctx, 0, 1, 2), holdForwarded(ctx, query, moved, 3, "web"))
		}},
		step{"all clients receive the last addresses from the only running member", func() error {
			t.killMembers(t.Members[1])
			// Unbound needs seconds to try the killed members, and by default drops each query that
			// takes more than 1.9 s.
			return holdForwarded(ctx, queryUntilAnswered, moved, 3, "web")
		}},
	)
}

func (t *test) startCoreDNS(members string) error {
	file := filepath.Join(t.dir, "Corefile")
	text, err := cluster.Run("concord", "dns", "setup", "coredns", "--dns-addr", members)
	if err := errors.Join(err, os.WriteFile(file, []byte(text+"\n"), 0o644)); err != nil {
		return err
	}
	_, err = t.start("coredns", "coredns", "-conf", file, "-dns.port", forwarderPort)
	return err
}

// firstGroup is the Unix group ID of the first member's process. The firewall uses it to recognize
// that member's connections, because all members share one network device.
const firstGroup = "4001"

func (t *test) restartWithGroup(ctx context.Context) error {
	m := t.Members[0]
	m.Kill()
	m.Args = append([]string{"--regid", firstGroup, "--keep-groups", m.Program}, m.Args...)
	m.Program = "setpriv"
	return t.Start(ctx)
}

// cutOff isolates the given members with firewall rules, and waits until they have no leader.
func (t *test) cutOff(ctx context.Context, members ...int) error {
	// Block the outgoing peer connections of the first member, n1, whichever members were
	// requested. The loop below blocks the incoming peer connections of the requested members.
	rules := "add table inet cut; add chain inet cut out { type filter hook output priority 0; };" +
		"add rule inet cut out meta skgid " + firstGroup + " tcp dport " + peerPort + " drop;"
	for _, i := range members {
		host, _, _ := strings.Cut(memberAddrs(peerPort)[i], ":")
		rules += "add rule inet cut out ip daddr " + host + " tcp dport " + peerPort + " drop;"
	}
	if _, err := cluster.Run("nft", rules); err != nil {
		return err
	}
	for _, i := range members {
		err := cluster.Retry(ctx, patience, func(ctx context.Context) error {
			question := new(dns.Msg).SetQuestion("nosuch.service.concord.", dns.TypeA)
			response, _, err := new(dns.Client).ExchangeContext(ctx, question, memberAddrs(dnsPort)[i])
			if err == nil && response.Rcode != dns.RcodeServerFailure {
				err = fmt.Errorf("%s responded with %s for an unknown service, want SERVFAIL", t.Members[i].Name, dns.RcodeToString[response.Rcode])
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// reconnect removes the firewall rules of [test.cutOff].
func reconnect() error {
	_, err := cluster.Run("nft", "flush ruleset")
	return err
}

type queryFunc func(ctx context.Context, server, name string) (answer, error)

// queryUntilAnswered is like [query], but sends the query up to ten times if it gets no response.
func queryUntilAnswered(ctx context.Context, server, name string) (a answer, err error) {
	for range 10 {
		a, err = query(ctx, server, name)
		if !os.IsTimeout(err) {
			break
		}
	}
	return a, err
}

// holdForwarded waits until all DNS forwarders and HAProxy direct clients only to the given service
// instance. It then checks repeatedly that this stays true.
func holdForwarded(ctx context.Context, ask queryFunc, want *instance, rounds int, names ...string) error {
	check := func(ctx context.Context) error {
		for _, server := range forwarders {
			for _, name := range names {
				got, err := ask(ctx, server, name)
				if err != nil || !slices.Equal(got.addrs, []string{want.addr}) {
					return fmt.Errorf("%s returned %v and the error %v for %s, want %s", server, got.addrs, err, name, want.addr)
				}
			}
		}
		return checkProxy(ctx, haproxyURL, []string{want.addr})
	}
	if err := cluster.Retry(ctx, patience, check); err != nil {
		return err
	}
	for round := range rounds {
		if err := errors.Join(check(ctx), cluster.Pause(ctx, 100*time.Millisecond)); err != nil {
			return fmt.Errorf("round %d: %w", round+1, err)
		}
	}
	return nil
}
