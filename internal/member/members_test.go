package member

import (
	"fmt"
	"net"
	"slices"
	"testing"

	"github.com/concord-kv/concord/kv"
)

// TestAdvertisedPeerAddr checks that the member list contains the address in Peers, not the listen
// address. The two differ behind a port forwarder, or if the member listens on all interfaces.
func TestAdvertisedPeerAddr(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	const listed = "n1.example:2380"
	n := open(t, t.TempDir(), Name("n1"), Peers(l.Addr().String(), map[string]string{"n1": listed}), PeerListener(l))
	self := n.memberEntry()
	if want := []string{listed}; !slices.Equal(self.PeerAddrs, want) {
		t.Errorf("peer addresses of the member: %q, want %q", self.PeerAddrs, want)
	}
	(&testCluster{t: t}).waitFor(func() error {
		if !n.isPublished(self) {
			return fmt.Errorf("member list: %+v, want the entry %+v", n.machine.Members(), self)
		}
		return nil
	})
}

// TestConcurrentMemberChanges checks that changes of the member list are all made if they are
// requested at the same time, also while a new leader is elected.
func TestConcurrentMemberChanges(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		nodes := openCluster(t, 3)
		if err := nodes[0].MoveLeader(t.Context(), 0); err != nil {
			t.Fatal(err)
		}
		const perMember = 2
		results := make(chan error, perMember*len(nodes))
		for i := range cap(results) {
			go func() {
				m := kv.Member{Name: fmt.Sprint("learner", i), Learner: true, PeerAddrs: []string{fmt.Sprintf("192.0.2.%d:1", i+1)}}
				_, err := nodes[i%len(nodes)].AddMember(t.Context(), m)
				results <- err
			}()
		}
		for range cap(results) {
			if err := <-results; err != nil {
				t.Error(err)
			}
		}
		members, err := nodes[0].Members(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if want := len(nodes) + cap(results); len(members) != want {
			t.Errorf("%d members, want %d", len(members), want)
		}
	})
}
