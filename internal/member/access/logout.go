package access

import (
	"context"
	"fmt"
	"time"

	"github.com/concord-kv/concord/kv"
)

// logout is a step of an offboarding that has ended the JWTs of an identity.
type logout struct {
	identity  string
	began     time.Time // by the clock of this member
	lastLogin int64     // by the clock of the leader at that login, in milliseconds since 1970
}

// maxCutoffLead is how long after a logout new JWTs may be refused: a minute for the clock of the
// issuer, and another one for that of the leader.
const maxCutoffLead = 2 * time.Minute

// checkLogouts returns an error if the leader's clock was wrong during one of the logouts. The
// cluster refuses the JWTs that were issued up to the time of that clock. If it was behind, recent
// JWTs remain valid, and if it was ahead, future ones are refused.
func (a *Access) checkLogouts(ctx context.Context, logouts []logout) error {
	if len(logouts) == 0 {
		return nil
	}
	o, err := a.host.Overview(ctx)
	if err != nil {
		return kv.WithNextStep(fmt.Errorf("compare the clocks of the members: %w", err), "the credentials have ended; repeat the request")
	}
	var offsets []time.Duration
	for i := range o.Members {
		if clock := o.Members[i].Clock; clock != nil {
			offsets = append(offsets, *clock)
		}
	}
	var unsure []string
	for _, l := range logouts {
		if !a.isConfirmed(l, offsets) {
			unsure = append(unsure, l.identity)
		}
	}
	if len(unsure) == 0 {
		return nil
	}
	return kv.WithNextStep(kv.Errorf(kv.FailedPrecondition,
		"the lockout is incomplete: the clock of the leader differs by more than a minute from those of the other members, "+
			"or has gone back, so the cluster may accept old JWTs of %q, or refuse new ones", unsure),
		"synchronize the clocks, and repeat the request with these names")
}

// isConfirmed reports whether the logout covers the last login, and agrees with most of the clocks
// of the members. offsets says how far they are ahead of this member's.
func (a *Access) isConfirmed(l logout, offsets []time.Duration) bool {
	agreeing := 0
	for _, offset := range offsets {
		refusesOld := a.Offboarded(l.identity, l.began.Add(offset).UnixMilli())
		refusesNew := a.Offboarded(l.identity, time.Now().Add(offset+maxCutoffLead).UnixMilli())
		if refusesOld && !refusesNew {
			agreeing++
		}
	}
	return a.Offboarded(l.identity, l.lastLogin) && 2*agreeing > len(offsets)
}
