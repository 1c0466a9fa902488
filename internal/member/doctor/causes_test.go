package doctor

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/kv"
)

func TestRejectedCertificateKeepsItsCause(t *testing.T) {
	for _, reachesOther := range []bool{false, true} {
		e := newExamination()
		rejected := errors.New("the other process rejected the certificate of this member")
		e.checkDirections([]transport.PeerStatus{{ID: 2, Inbound: true, Err: rejected}, {Connected: reachesOther}}, nil)
		e.add(wiring.StrayRequests, "", "", "connections of a client at 10.0.0.11 are refused: %s (certificate usage)", peerRefused)
		if got := explainRejection(e.all, kv.Member{Name: "n1", PeerAddrs: []string{"10.0.0.1:2380"}}); len(got) != 2 {
			t.Errorf("the refusal of another address was merged: %v", got)
		}
		got := explainRejection(e.all, kv.Member{Name: "n1", PeerAddrs: []string{"10.0.0.11:2380"}})
		checkFound(t, got, "of n1 is rejected (certificate usage)")
	}
}

func TestClosedConnectionKeepsItsCause(t *testing.T) {
	var r Record
	r.Logger(slog.New(slog.DiscardHandler)).Warn(callerShed, "remote", "10.0.0.4:1", "setting", "--max-connections")
	checkFound(t, r.warnings.findings("n1"), "remote: 10.0.0.4:1, setting: --max-connections")
}

func TestAdviceNamesTheAdvertisedAddress(t *testing.T) {
	o := kv.Overview{Leader: 1, Commits: true, Members: []kv.MemberOverview{
		{Member: kv.Member{ID: 1, Name: "n1"}, Connected: true, Report: new(kv.MemberReport)},
		{Member: kv.Member{ID: 2, Name: "n2"}, Connected: true, Err: "dial tcp 172.17.0.1:2380: network is unreachable"},
	}}
	if got := fmt.Sprint(newExamination().findingsOf(t.Context(), &o)); !strings.Contains(got, "--peer-advertise of n2") {
		t.Errorf("got %s", got)
	}
}

func TestMissingMemberHasOneLine(t *testing.T) {
	if got := describeMissing("n3", errors.Join(errors.New("a"), errors.New("b"))); got != "n3: a; b" {
		t.Errorf("got %q", got)
	}
}
