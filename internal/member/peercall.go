package member

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis/doctor"
	"github.com/concord-kv/concord/internal/member/contacts"
	"github.com/concord-kv/concord/internal/member/journaling"
	"github.com/concord-kv/concord/internal/member/keyhost"
	"github.com/concord-kv/concord/internal/member/leader/consistency"
	"github.com/concord-kv/concord/internal/member/lifecycle"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/kv"
)

// Besides Raft messages, members send each other requests. The first byte of a request is one of
// these constants and identifies its kind.
const (
	callBootstrap = 'f' // a message of package bootstrap
	callRequest   = 'r' // a request of this file, as JSON
	callIdentify  = 'w' // no content; the response is a discovery.Announcement
)

// A request to another member is a JSON object. The name of its first field identifies the request
// type. The field "sender" is a [contacts.Sender]. Processes that have no cluster yet omit it. The
// response contains either the fields of the response type or an error.
type (
	// joinRequest requests that the receiver adds a new member as a learner.
	joinRequest struct {
		Member kv.Member `json:"join"`
	}
	// neverVoteRequest is the joinRequest that members of 0.8.0 send if they never vote.
	neverVoteRequest struct {
		Member kv.Member `json:"join-never-vote"`
	}
	// claimRequest is sent by a new member to learn the member ID that it got when an operator
	// added it. The receiver identifies the new member by its peer address.
	claimRequest struct {
		Member kv.Member `json:"claim"`
	}
	membersRequest struct {
		Members bool `json:"meet"`
	}
	// membersResponse is the response to a joinRequest, claimRequest or membersRequest.
	//
	// A new member sends a claimRequest to learn its member ID. A response with Cluster == 0 means:
	// "look up your ID in Members, save it, and send the request again".
	membersResponse struct {
		Cluster kv.ClusterID `json:"cluster,string,omitempty"`
		Members []kv.Member  `json:"members,omitempty"`
		// Unapplied contains the updates of members that are only in the log. It is set for a
		// membersRequest.
		Unapplied []kv.Member `json:"unapplied,omitempty"`
	}
	joinResponse struct {
		membersResponse
		Recoveries []memberfile.Recovery `json:"recoveries,omitempty"`
	}

	// memoryRequest announces that a voter has reached its memory limit, or has free memory again.
	// It is sent only if the quorum depends on this voter.
	memoryRequest struct {
		Memory memoryReport `json:"memory"`
	}
	memoryReport struct {
		Member kv.MemberID `json:"member,string"`
		Full   bool        `json:"full"`
		Limit  int64       `json:"limit,omitempty"` // in bytes
		// CanPause is always true. Members of 0.8.0 would otherwise reject puts for a member that
		// is about to pause.
		CanPause bool `json:"can_pause,omitempty"`
	}

	hashesRequest struct {
		Indexes []kv.Index `json:"hashes"`
		// The leader sets Differing to the receiver's member ID to tell it that its data differs
		// from the majority's. Indexes[0] is then the log index of the mismatch.
		Differing kv.MemberID `json:"differing,string,omitempty"`
	}
	hashesResponse struct {
		Hashes *consistency.Hashes `json:"hashes,omitempty"`
	}

	emptyResponse struct{}
)

type errorResponse struct {
	Code    kv.Code `json:"code,omitempty"`
	Message string  `json:"error,omitempty"`
	Unknown bool    `json:"unknown,omitempty"` // the request may have been executed
}

// peerMethods contains the function that handles each type of request. The name of the first field
// of the request identifies the type.
var peerMethods = []struct {
	name   string
	handle func(ctx context.Context, n *Node, request []byte) (any, error)
}{
	{name: "join", handle: handler((*Node).serveJoin)},
	{name: "join-never-vote", handle: handler(func(n *Node, ctx context.Context, r neverVoteRequest) (joinResponse, error) {
		return n.serveJoin(ctx, joinRequest(r))
	})},
	{name: "depart", handle: handler((*Node).ServeDeparture)},
	{name: "failure", handle: handler(func(n *Node, ctx context.Context, r lifecycle.FailureRequest) (lifecycle.FailureResponse, error) {
		return n.healing.ServeFailure(ctx, r)
	})},
	{name: "notice", handle: handler((*Node).ServeNotice)},
	{name: "lead", handle: handler((*Node).ServeLead)},
	{name: "removal", handle: handler(func(n *Node, ctx context.Context, r lifecycle.RemovalRequest) (lifecycle.RemovalResponse, error) {
		return n.removal.Serve(ctx, r)
	})},
	{name: "contact", handle: handler((*Node).serveContact)},
	{name: "claim", handle: handler((*Node).confirmClaim)},
	{name: "meet", handle: handler((*Node).serveMembers)},
	{name: "figures", handle: handler((*Node).ServeStatus)},
	{name: "judgement", handle: handler((*Node).ServeAutopilot)},
	{name: "journal", handle: handler(func(n *Node, ctx context.Context, r journaling.Request) (journaling.Response, error) {
		return n.journal.Serve(ctx, r)
	})},
	{name: "keys", handle: handler(func(n *Node, ctx context.Context, r keyhost.Request) (any, error) { return n.Keys.Serve(ctx, r) })},
	{name: "diagnosis", handle: handler(func(n *Node, ctx context.Context, r doctor.Request) (any, error) { return n.doctor.Serve(ctx, r) })},
	{name: "callers", handle: handler((*Node).ServeCallers)},
	{name: "memory", handle: handler((*Node).setPeerMemory)},
	{name: "hashes", handle: handler((*Node).serveHashes)},
	{name: "change", handle: handler((*Node).ServeChange)},
	{name: "end-root", handle: handler((*Node).ServeEndRoot)},
}

func handler[Request, Response any](
	f func(*Node, context.Context, Request) (Response, error),
) func(context.Context, *Node, []byte) (any, error) {
	return func(ctx context.Context, n *Node, data []byte) (any, error) {
		var r Request
		if err := json.Unmarshal(data, &r); err != nil {
			return nil, kv.Errorf(kv.InvalidArgument, "decode request: %w", err)
		}
		return f(n, ctx, r)
	}
}

func (n *Node) servePeerCall(data []byte) ([]byte, error) {
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(data, &fields); err != nil {
		return nil, fmt.Errorf("decode request: %w", err)
	}
	if n.isFromOtherHistory(fields) {
		return encodeError(errOtherHistory)
	}
	ctx, cancel := context.WithTimeout(writepath.AsCluster(context.Background()), peercall.Timeout(n.cfg.ElectionTimeout))
	defer cancel()
	for _, m := range peerMethods {
		if value := fields[m.name]; value == nil || string(value) == "null" {
			continue
		}
		response, err := m.handle(ctx, n, data)
		if err != nil {
			return encodeError(err)
		}
		return json.Marshal(response)
	}
	return encodeError(kv.Errorf(kv.Unsupported, "unknown request: run the same version on all members"))
}

// isFromOtherHistory reports whether a disaster recovery has separated the request's sender from
// this cluster. Such a sender has different data, so its status, state hashes and journal must not
// be trusted. Checking its member ID is not enough, because a recovered member keeps its ID.
func (n *Node) isFromOtherHistory(request map[string]json.RawMessage) bool {
	if request["contact"] != nil { // two histories find each other by these requests
		return false
	}
	var sender contacts.Sender
	if err := json.Unmarshal(request["sender"], &sender); err != nil { // a process without a cluster
		return false
	}
	return n.histories.Excludes(sender, n.knownMembers())
}

func encodeError(err error) ([]byte, error) {
	return json.Marshal(errorResponse{Code: kv.CodeOf(err), Message: err.Error(), Unknown: errors.Is(err, kv.ErrUnavailable)})
}

func (n *Node) callPeer(ctx context.Context, addr string, request, response any) error {
	data, err := json.Marshal(request)
	if err != nil {
		return fmt.Errorf("encode request: %w", err)
	}
	if n.histories != nil {
		sender, _ := json.Marshal(n.histories.Sender()) // two numbers
		data = fmt.Appendf(data[:len(data)-1], `,"sender":%s}`, sender)
	}
	data, err = n.transport.Call(ctx, addr, append([]byte{callRequest}, data...))
	if err != nil {
		return fmt.Errorf("call member at %s: %w", addr, err)
	}
	var failed errorResponse
	if err := errors.Join(json.Unmarshal(data, &failed), json.Unmarshal(data, response)); err != nil {
		return fmt.Errorf("decode the response of the member at %s: %w", addr, err)
	}
	if failed.Message == "" {
		return nil
	}
	e := &kv.Error{Code: failed.Code, Message: failed.Message}
	if failed.Unknown {
		e.Err = kv.ErrUnavailable
	}
	return e
}

func (n *Node) peerClient() peercall.Client {
	c := peercall.Client{Addrs: n.peerAddrs, Limit: n.callLimit}
	if n.transport != nil {
		c.Call = n.callPeer
	}
	return c
}

// callLimit returns the timeout for a quick request to another member, one that needs no disk
// access. The timeout includes several round trips, because the request opens its own connection.
// The ID is 0 for an unknown member.
func (n *Node) callLimit(id kv.MemberID) time.Duration {
	const roundTrips = 6
	unit := peercall.Unit(n.cfg.ElectionTimeout)
	longest := n.cfg.ElectionTimeout / 4 // the manual demands an election timeout of five round trips
	p, isPeer := n.transport.Peer(uint64(id))
	switch {
	case !isPeer:
		return unit + roundTrips*longest
	case !p.Connected: // the member has probably failed, which must not delay the status for long
		return peercall.MinUnit + roundTrips*min(p.Distance, longest)
	}
	return unit + roundTrips*min(p.RoundTrip, longest)
}
