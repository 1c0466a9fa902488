package kv

import (
	"strings"
	"testing"
	"time"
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

func TestLostMajorityKeepsTheEvidence(t *testing.T) {
	for err, want := range map[string]string{
		"handshake: tls: x509: unknown authority\ndial tcp: timeout": "; n2 and n3: a certificate is rejected: x509: unknown authority",
		"dial tcp: connection refused; note: a certificate is gone":  "; n2 and n3: connection refused; note: a certificate is gone",
		"connection refused; note: x509: certificate has expired":    "; n2 and n3: connection refused; note: x509: certificate has expired",
	} {
		o := overviewOf("n1", "n2!", "n3!")
		o.Members[1].Err, o.Members[2].Err = err, err
		if got := o.Findings(); len(got) != 1 || !strings.HasSuffix(got[0].Problem, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestAdviceFollowsTheFailure(t *testing.T) {
	for failure, want := range map[string]string{
		"it cannot use its setting client-addr: address already in use":             "free the port",
		"another process has locked its data directory, and address already in use": "stop the other process",
		"it cannot use its setting tls-key: permission denied":                      "the permissions",
		"write 1.wal: no space left on device":                                      "free disk space",
		"wal: unsupported format version":                                           "the newest version",
		"feature level 9, but this program supports at most level 4":                "the newest version",
		"its settings have the unknown name a":                                      "correct the setting",
		"1.wal is damaged; start this member with --rejoin":                         "check the disk",
		"1.wal is damaged; remove this member from its cluster":                     "check the disk",
		"write 1.wal: stale file handle":                                            "mount the volume",
		"write 1.wal: structure needs cleaning":                                     "repair the disk or the file system",
		"something new":                                                             "remove this cause, and start n3 again",
	} {
		for n2, serves := range map[string]bool{"n2": true, "n2!": false} {
			o := overviewOf("n1", n2, "n3!")
			o.Members[2].Failure = failure
			got := o.Findings()[0].Next
			mayRejoin := serves && strings.Contains(failure, "--rejoin")
			if !strings.Contains(got, want) || strings.Contains(got, "--rejoin") != mayRejoin {
				t.Errorf("%s, with %s: got %q, want %q", failure, n2, got, want)
			}
			if !serves {
				wantPrefix(t, failure, got, "start n2 again")
			}
		}
	}
}

func TestCleanStopNeedsNoActionForAMinute(t *testing.T) {
	const clean = "its last known process stopped cleanly after a signal: SIGTERM"
	for _, c := range []struct {
		members  []string
		notice   string
		silent   time.Duration
		severity string
	}{
		{[]string{"n1", "n2", "n3!"}, clean, 5 * time.Second, SeverityInfo},
		{[]string{"n1", "n2", "n3!?"}, clean, 5 * time.Second, SeverityInfo},
		{[]string{"n1", "n2", "n3!"}, clean, time.Minute, SeverityCritical},
		{[]string{"n1", "n2", "n3!"}, "it has stopped with files that may prevent its start: x", 5 * time.Second, SeverityCritical},
		{[]string{"n1", "n2!", "n3!"}, clean, 5 * time.Second, SeverityCritical},
	} {
		o := overviewOf(c.members...)
		o.Members[2].Err += noteSeparator + c.notice
		o.Members[2].Silent = c.silent
		if f := o.Findings()[0]; f.Severity != c.severity {
			t.Errorf("%+v: got %s: %v", c, f.Severity, f)
		}
	}
}

func TestAdvisedCommandHasItsOwnLine(t *testing.T) {
	damaged, quarantined, corrupt := overviewOf("n1", "n2", "n3!"), overviewOf("n1", "n2", "n3"), overviewOf("n1", "n2", "n3")
	damaged.Members[2].Failure = "1.wal is damaged; start this member with --rejoin"
	quarantined.Alarms = []Alarm{{Member: 3, Type: AlarmDataMismatch}}
	corrupt.Alarms = []Alarm{{Type: AlarmCorrupt}}
	stranger := overviewOf("n1", "n2", "n3!")
	stranger.Members[2].OtherSecret = true
	for o, want := range map[*Overview]string{
		damaged: rejoinCommand, quarantined: rejoinCommand, corrupt: recoverCommand, stranger: joinCommands,
		overviewOf("n1", "n2!", "n3!"): "concord cluster recover",
	} {
		if f := o.Findings()[0]; f.Command != want || strings.Contains(f.Step, "concord ") {
			t.Errorf("got the step %q and the command %q, want %q", f.Step, f.Command, want)
		}
	}
}
