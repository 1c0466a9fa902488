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

	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// forwardedRecords lists DNS questions for the forwarding resolvers, each with the expected
// response code and sorted answers.
var forwardedRecords = []struct{ question, want string }{
	{"A api.service.concord", "NOERROR 10.1.0.1"},
	{"AAAA api.service.concord", "NOERROR fd00::1"},
	{"SRV v1.2.api.service.concord", "NOERROR 1 1 80 0a010001.addr.concord."},
	{"SRV _api._v1.2.service.concord", "NOERROR 1 1 80 0a010001.addr.concord."},
	{"A 0a010001.addr.concord", "NOERROR 10.1.0.1"},
	{"TXT api.service.concord", "NOERROR"},
	{"A nosuch.service.concord", "NXDOMAIN"},
	{"A alias.service.concord", "NOERROR 10.1.0.1 api.service.concord."},
	{"AAAA alias.service.concord", "NOERROR api.service.concord. fd00::1"},
	{"CNAME alias.service.concord", "NOERROR api.service.concord."},
	{"A _alias._tcp.service.concord", "NOERROR"},
	{"SRV _alias._tcp.service.concord", "NOERROR 1 1 81 api.service.concord."},
	{"A dangling.service.concord", "NXDOMAIN nosuch.service.concord."},
	{"A n2.node.concord", "NOERROR 10.0.0.2"},
	{"NS concord", "NOERROR n1.node.concord. n2.node.concord. n3.node.concord."},
	{"SOA concord", "NOERROR concord. hostmaster.concord. 1 3600 600 86400 0"},
}

// records tests that every type of DNS record can be resolved through dnsmasq and Unbound. Both
// resolvers use the configuration from 'concord dns setup'.
func (t *test) records(ctx context.Context) error {
	for _, in := range []service.Instance{
		{Service: "api", Address: "10.1.0.1", Port: 80, Tags: []string{"v1.2"}}, {Service: "api", Address: "fd00::1", Port: 80},
		{Service: "alias", Address: "api.service.concord", Port: 81}, {Service: "dangling", Address: "nosuch.service.concord", Port: 82},
	} {
		if _, err := service.Put(ctx, t.Client, in, time.Hour); err != nil {
			return err
		}
	}
	first := memberAddrs(dnsPort)[0]
	if err := errors.Join(t.startDNSMasq(first), t.startUnbound(first)); err != nil {
		return err
	}
	through := func(server string) func() error {
		return func() error {
			return cluster.Retry(ctx, patience, func(context.Context) error { return checkRecords(ctx, server) })
		}
	}
	return runSteps(
		step{"dnsmasq returns all records", through("127.0.0.1:5301")},
		step{"Unbound returns all records", through("127.0.0.1:5302")},
	)
}

func (t *test) startDNSMasq(members string) error {
	file := filepath.Join(t.dir, "dnsmasq.conf")
	text, err := cluster.Run("concord", "dns", "setup", "dnsmasq", "--dns-addr", members)
	if err := errors.Join(err, os.WriteFile(file, []byte(text+"\n"), 0o644)); err != nil {
		return err
	}
	_, err = t.start("dnsmasq", "dnsmasq", "--no-daemon", "--conf-file="+file, "--no-resolv", "--stop-dns-rebind", "--bind-interfaces",
		"--listen-address=127.0.0.1", "--port=5301")
	return err
}

func (t *test) startUnbound(members string) error {
	text, err := cluster.Run("concord", "dns", "setup", "unbound", "--dns-addr", members)
	if err != nil {
		return err
	}
	text += `
server:
  interface: 127.0.0.1@5302
  private-address: 10.0.0.0/8
  username: ""
  chroot: ""
  directory: ""
  pidfile: ""
  use-syslog: no
`
	file := filepath.Join(t.dir, "unbound.conf")
	if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
		return err
	}
	_, err = t.start("unbound", "unbound", "-d", "-c", file)
	return err
}

func checkRecords(ctx context.Context, server string) error {
	var errs []error
	for _, r := range forwardedRecords {
		kind, name, _ := strings.Cut(r.question, " ")
		question := new(dns.Msg).SetQuestion(name+".", dns.StringToType[kind])
		response, _, err := (&dns.Client{Timeout: queryTimeout}).ExchangeContext(ctx, question, server)
		if err != nil {
			return err
		}
		var answers []string
		for _, record := range response.Answer {
			answers = append(answers, strings.TrimPrefix(record.String(), record.Header().String()))
		}
		slices.Sort(answers)
		if got := strings.Join(slices.Insert(answers, 0, dns.RcodeToString[response.Rcode]), " "); got != r.want {
			errs = append(errs, fmt.Errorf("%s: got %s, want %s", r.question, got, r.want))
		}
	}
	return errors.Join(errs...)
}
