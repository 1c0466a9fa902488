package certs

import (
	"crypto/x509"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
)

func TestUnfitCertificatesAreFindings(t *testing.T) {
	now := time.Unix(1000, 0)
	self := kv.Member{Name: "n1", ClientAddrs: []string{"https://a.test:1", "b.test:1", "http://plain.test:1", "unix:///socket"}}
	own, other := []string{"a.test"}, []string{"other.test"}
	var f Fitness
	for i, step := range []struct {
		leaf           x509.Certificate
		severity, want string
	}{
		{x509.Certificate{DNSNames: other}, kv.SeverityInfo, "does not contain its address a.test, b.test;"},
		{x509.Certificate{DNSNames: own}, "", ""},
		{x509.Certificate{DNSNames: other}, kv.SeverityWarning, "no longer contains its address a.test"},
		{x509.Certificate{DNSNames: other}, kv.SeverityWarning, "no longer"},
		{x509.Certificate{DNSNames: own, NotBefore: now.Add(time.Hour)}, kv.SeverityWarning, "not valid before"},
		{x509.Certificate{DNSNames: own, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}, kv.SeverityWarning, "serverAuth"},
	} {
		got := append(f.Findings(self, []*x509.Certificate{&step.leaf}, now), kv.Finding{})[0]
		if got.Severity != step.severity || !strings.Contains(got.String(), step.want) {
			t.Errorf("step %d: got %s %q, want %s %q", i, got.Severity, got, step.severity, step.want)
		}
	}
	if found := f.Findings(self, nil, now); found != nil {
		t.Errorf("without TLS: got %v", found)
	}
}
