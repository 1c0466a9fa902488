package cluster

import (
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

func TestRecoverWaitsFiveElectionTimeoutsForAMember(t *testing.T) {
	need.Long(t)
	const electionTimeout = 1400 * time.Millisecond
	t.Setenv("CONCORD_ELECTION_TIMEOUT", electionTimeout.String())
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	dir := t.TempDir()
	cfg := member.Config{Dir: dir, Name: "n1", PeerAddr: "127.0.0.1:0", Peers: map[string]string{"n1": "127.0.0.1:1"}}
	n, err := member.Open(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	_, err = n.AddMember(t.Context(), kv.Member{Learner: true, PeerAddrs: []string{silent.Addr().String()}})
	if err := errors.Join(err, n.Close()); err != nil {
		t.Fatal(err)
	}

	cmd := newClusterRecoverCommand(cmdutil.Streams{Out: io.Discard, Err: io.Discard})
	cmd.SetArgs([]string{dir})
	began := time.Now()
	err = cmd.ExecuteContext(t.Context())
	if took := time.Since(began); err != nil || took < 5*electionTimeout {
		t.Errorf("the preview has returned %v after %v, want to wait for %v", err, took, 5*electionTimeout)
	}
}
