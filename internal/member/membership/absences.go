package membership

import (
	"context"
	"encoding/json"
	"maps"
	"path/filepath"
	"time"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/storage/datadir"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/sys/backoff"
	"github.com/concord-kv/concord/kv"
)

// absences says for how long each disconnected member has been silent. Only the time in which this
// member ran counts.
//
// Running members relay such ages to a new leader, but forget them if all restart. Each member
// therefore also saves them. A lost file only delays the autopilot.
type absences map[kv.MemberID]time.Duration

// maxSavePause is the longest time between two saves of the absences, in election timeouts. The
// first pauses are shorter, so that a short run counts too.
const maxSavePause = 60

func (h *Host) absencesPath() string { return filepath.Join(h.Dir, datadir.AbsencesFile) }

// loadAbsences returns nil if the file is missing or invalid.
func loadAbsences(h *Host) (saved absences) {
	data, err := vfs.ReadFile(h.Files, h.absencesPath())
	if err != nil || json.Unmarshal(data, &saved) != nil {
		return nil
	}
	return saved
}

// absentFor returns for how long the peer has been silent, also in earlier runs of this member.
func (ms *Membership) absentFor(p transport.PeerStatus) time.Duration {
	if p.HasResponded {
		return p.Silent
	}
	return ms.earlierAbsences[kv.MemberID(p.ID)] + p.Silent
}

func (ms *Membership) currentAbsences() absences {
	current := absences{}
	if len(ms.host.Replica.Status().Learners) == 0 { // the autopilot has no learner to remove or promote
		return current
	}
	for _, p := range ms.host.Transport.Peers() {
		age := ms.absentFor(p)
		if !p.Connected && age >= 2*ms.host.ElectionTimeout {
			current[kv.MemberID(p.ID)] = age
		}
	}
	return current
}

// SaveAbsences regularly saves for how long the other members have been absent, until ctx ends.
func (ms *Membership) SaveAbsences(ctx context.Context) error {
	h := &ms.host
	saved := ms.earlierAbsences
	var pause time.Duration
	for {
		pause = backoff.Next(pause, h.ElectionTimeout, maxSavePause*h.ElectionTimeout)
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(pause):
		}
		current := ms.currentAbsences()
		if maps.Equal(current, saved) {
			continue
		}
		data, _ := json.Marshal(current) // only numbers
		if err := vfs.ReplaceFile(h.Files, h.absencesPath(), data); err != nil {
			h.Log.Debug("cannot save for how long members have been absent", "error", err)
			continue
		}
		saved = current
	}
}
