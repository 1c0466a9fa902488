package member

import (
	"net"
	"testing"

	"github.com/concord-kv/concord/internal/member/doctor"
	"github.com/concord-kv/concord/test/harness/poll"
)

func TestOthersLearnWhyAMemberCannotStart(t *testing.T) {
	t.Parallel()
	c := newTestClusterOn(t, realNetwork{t}, 3, slowElections()) // the doctor does not run on a virtual network
	c.openAll()
	poll.Until(t, "the record has the addresses", func() bool { return len(doctor.LastPeerAddrs(c.dirs[2]).Voters) == 2 })
	c.close(2)
	taken := succeeds[net.Listener](t)(net.Listen("tcp", c.peers["n3"]))
	c.refusesStart(2, "cannot listen")
	checkErr(t, "free the port", taken.Close(), nil)
	c.waitStatus(0, "cannot listen for connections from other members")
	ReportFailedStart(t.Context(), Config{Dir: c.dirs[2]}, "a typo")
	c.waitStatus(0, "n3 has failed (cannot start: a typo)")
}
