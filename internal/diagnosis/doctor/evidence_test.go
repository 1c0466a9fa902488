package doctor

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/concord-kv/concord/internal/diagnosis/cause"
	"github.com/concord-kv/concord/kv"
)

// withEvidence lists a replaced member first, which has the same name and does not respond.
func withEvidence(f kv.Finding, r Response) string {
	m := kv.MemberOverview{Member: kv.Member{Name: "n3", PeerAddrs: []string{"10.0.0.3:2380"}, ClientAddrs: []string{"10.0.0.3:2379"}}}
	addOwnEvidence(&f, []kv.MemberOverview{m, m}, []*Response{nil, &r})
	return f.String()
}

func TestEmptyStartSaysWhatTheDirectoryHolds(t *testing.T) {
	for file, want := range map[string]string{
		"data/member.json": `subdirectory "data"`, "member/snap/db": "data of etcd", "CANARY": "other files",
		"aside-1/member.json": "empty; it now uses", "wal/end": "empty; it now uses", "used-token-1": "empty; it now uses",
	} {
		dir := t.TempDir()
		if err := os.CopyFS(dir, fstest.MapFS{file: {}}); err != nil {
			t.Fatal(err)
		}
		got := withEvidence(kv.NewFinding("empty_start", "n3", "empty", ""), Response{Directory: inspectDirectory(dir)})
		if !strings.Contains(got, want) || strings.Contains(got, "CANARY") {
			t.Errorf("%s: got %q, want %q", file, got, want)
		}
	}
}

func TestRefusalAtAListeningPortBlamesTheFirewall(t *testing.T) {
	for listener, want := range map[string]bool{"[::]:2379": true, "10.0.0.3:2379": true, "127.0.0.1:2379": false, "[::]:379": false} {
		got := withEvidence(kv.Finding{Kind: "client_port", Member: "n3", Cause: cause.Refused}, Response{ListensAt: []string{listener}})
		if strings.Contains(got, "firewall") != want {
			t.Errorf("got %q", got)
		}
	}
}

func TestExpiryNamesAFailedReload(t *testing.T) {
	for ended, want := range []bool{true, false} {
		own := history{Findings: []episode{{Finding: kv.Finding{Kind: "reload", Problem: "wrong key", Ended: int64(ended)}}}}
		got := withEvidence(kv.Finding{Kind: "certificate_expired", Subject: "n3:cert.pem", Member: "n3"}, Response{History: own})
		if strings.Contains(got, "wrong key") != want {
			t.Errorf("got %q", got)
		}
	}
}

func TestRefusalEndsWhenItsAddressJoins(t *testing.T) {
	members := []kv.Member{{ID: 1 << 60, Name: "n1", PeerAddrs: []string{"old:1"}}, {ID: 2 << 60, Name: "n2", PeerAddrs: []string{"new:1"}}}
	for addr, want := range map[string]string{"new:1": "", "old:1": "refused", "other:1": "refused"} {
		e := newExamination()
		e.setMembers(members[:1])
		e.NoteJoin(kv.Member{Name: "n1", PeerAddrs: []string{addr}}, kv.ErrMemberExists)
		e.endRefusedJoin(members)
		e.checkJoin(members)
		checkFound(t, e.all, want)
	}
}
