package journaling

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/kv"
)

func TestSilentMembersAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const removed, current kv.MemberID = 1, 2
		var s Service
		s.silent.Store(removed, time.Now())
		time.Sleep(silentPause)
		s.silent.Store(current, time.Now())
		if !s.isSilent(current) {
			t.Error("a member that has just failed to respond is not skipped")
		}
		if _, kept := s.silent.Load(removed); kept {
			t.Error("an old failure is still stored")
		}
	})
}
