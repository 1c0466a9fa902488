package kv

import (
	"strings"
	"testing"
)

func TestUnreachableMemberHasItsReason(t *testing.T) {
	for _, c := range []struct{ err, cause, next string }{
		{"dial tcp: connection refused", "connection refused", "start n"},
		{"dial tcp: lookup n3 on 10.0.0.9:53: connection refused", "does not resolve", "DNS record"},
		{"the other process does not use TLS between members; use the same certificates", "another program", "ss -ltnp"},
		{"address 10.0.0.3:2380 belongs to member 7", "another member", "no other process uses"},
		{"x509: certificate is valid for n4", "certificate is rejected", "peer certificate"},
		{"dial tcp 10.0.0.3:2380: refused\naddress 127.0.1.1:2380 belongs to member 7", "loopback", "of its network"},
		{"address 127.0.0.1:2380 belongs to member 7", "another member", "no other process uses"},
		{"the other process rejected the certificate of this member", "it rejects", "peer CA file"},
		{"something new", "something new", ""},
	} {
		for _, o := range []*Overview{overviewOf("n1", "n2", "n3!"), overviewOf("n1", "n2!", "n3!"), overviewOf("n1", "n2", "n3!?")} {
			o.Members[2].Err = c.err
			if f := o.Findings()[0]; !strings.Contains(f.Problem, c.cause) || !strings.Contains(f.Next, c.next) {
				t.Errorf("got %q, want %q and %q", f, c.cause, c.next)
			}
		}
	}
}

func TestAdviceFollowsTheFault(t *testing.T) {
	for fault, want := range map[string]string{
		"is quarantined":                 "keep the data directory of n3",
		"has reached its memory limit":   "give n3 more memory",
		"does not respond to the leader": "check whether the process of n3 is paused",
	} {
		o := overviewOf("n1", "n2", "n3~")
		o.Members[2].Unacknowledged, o.Members[2].Fault = true, fault
		wantPrefix(t, fault, o.Health().Next, want)
	}
}
