package catchup

import (
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

// A voter returns without its data, on a disk that has no room for the data.
func TestSpareReplacesVoterWhoseRejoinCannotFinish(t *testing.T) {
	withCluster(t, 3, nil, func(t *testing.T, c *cluster, members []*member) {
		leader, broken := members[0], members[2]
		spare := c.newMember()
		c.start(spare, concord.Rejoin())
		c.waitFor("the data", time.Minute, spare.Ready)
		c.fill(leader, 4<<20, 64<<10)
		c.kill(broken)
		broken.disk = vfs.Mem{}
		c.start(broken, concord.Rejoin())
		broken.disk.Resize(1)
		time.Sleep(5*time.Minute + 10*time.Second)
		if spare.Status().Role == kv.LearnerRole {
			t.Error("the spare is still a learner after the default of --dead-after, want a voter")
		}
	})
}
