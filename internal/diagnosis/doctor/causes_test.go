package doctor

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/kv"
)

func TestRejectedCertificateKeepsItsCause(t *testing.T) {
	e := newExamination()
	e.RefusedPeer(nil, &tls.CertificateVerificationError{
		UnverifiedCertificates: []*x509.Certificate{{DNSNames: []string{"n2.test"}}}, Err: errors.New("key usage"),
	})
	all := e.rejections([]kv.Member{
		{ID: 2, Name: "n2", PeerAddrs: []string{"n2.test:2380"}}, {ID: 3, Name: "n3", PeerAddrs: []string{"n3.test:2380"}},
	})
	for f, want := range map[kv.Finding]bool{
		{Kind: "peer_port", Subject: "n1"}:           true,
		{Kind: "peer_port", Subject: "n2"}:           true,
		{Kind: "peer_port", Subject: "n3"}:           false,
		{Kind: "peer_port", Subject: "n2", Ended: 1}: false,
		{Kind: "member_down", Subject: "n2"}:         false,
	} {
		explainRejection(&f, all)
		if strings.Contains(f.Evidence, "key usage") != want {
			t.Errorf("%s of %s: got %q", f.Kind, f.Subject, f.Evidence)
		}
	}
}

func TestClosedConnectionKeepsItsCause(t *testing.T) {
	var r Record
	r.Logger(slog.New(slog.DiscardHandler)).Warn(logged.CallerShed, "remote", "10.0.0.4:1", "setting", "--max-connections")
	checkFound(t, r.warnings.findings("n1"), "remote: 10.0.0.4:1, setting: --max-connections")
}

func TestAdviceNamesTheAdvertisedAddress(t *testing.T) {
	o := kv.Overview{Leader: 1, Commits: true, Members: []kv.MemberOverview{
		{Member: kv.Member{ID: 1, Name: "n1"}, Connected: true, Report: new(kv.MemberReport)},
		{Member: kv.Member{ID: 2, Name: "n2"}, Connected: true, Err: "dial tcp 172.17.0.1:2380: network is unreachable"},
	}}
	if got := fmt.Sprint(newExamination().findingsOf(&o)); !strings.Contains(got, "--peer-advertise of n2") {
		t.Errorf("got %s", got)
	}
}

func TestMissingMemberHasOneLine(t *testing.T) {
	if got := describeMissing("n3", errors.Join(errors.New("a"), errors.New("b"))); got != "n3: a; b" {
		t.Errorf("got %q", got)
	}
}
