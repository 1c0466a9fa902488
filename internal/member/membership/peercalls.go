package membership

import (
	"cmp"
	"context"

	"github.com/concord-kv/concord/internal/member/leader/autopilot"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

type (
	autopilotRequest struct {
		Autopilot bool `json:"judgement"`
	}
	autopilotResponse struct {
		Report *autopilot.Report `json:"judgement,omitempty"`
	}

	leadRequest struct {
		Lead bool `json:"lead"`
	}
	leadResponse struct {
		Member  kv.MemberID `json:"member,string"`
		CanLead bool        `json:"can_lead"`
	}

	// ChangeRequest asks the leader to change the member list.
	ChangeRequest struct {
		Changes []machine.MemberChange `json:"change"`
		Caller  *kv.Caller             `json:"caller,omitempty"` // nil for a change that the member itself requests
		Author  *kv.Author             `json:"author,omitempty"`
	}
)

// ServeAutopilot tells another member the last decision of the autopilot.
func (ms *Membership) ServeAutopilot(context.Context, autopilotRequest) (autopilotResponse, error) {
	return autopilotResponse{Report: new(ms.LastDecision())}, nil
}

// ServeLead tells the leader whether this member can take over the leadership.
func (ms *Membership) ServeLead(context.Context, leadRequest) (leadResponse, error) {
	return leadResponse{Member: ms.host.ID, CanLead: ms.canLead()}, nil
}

// ServeChange runs on the leader. It executes a membership change that another member has
// forwarded.
func (ms *Membership) ServeChange(ctx context.Context, r ChangeRequest) (struct{}, error) {
	if r.Caller != nil {
		ctx = kv.WithCaller(ctx, *r.Caller)
	}
	ctx = kv.WithAuthor(ctx, *cmp.Or(r.Author, &kv.Author{Interface: kv.InterfaceEmbedded}))
	return struct{}{}, ms.changeAndComplete(ctx, r.Changes)
}
