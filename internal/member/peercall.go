package member

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/member/contacts"
	"github.com/concord-kv/concord/internal/member/journaling"
	"github.com/concord-kv/concord/internal/member/keyhost"
	"github.com/concord-kv/concord/internal/member/leader/autopilot"
	"github.com/concord-kv/concord/internal/member/leader/consistency"
	"github.com/concord-kv/concord/internal/state/machine"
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
// type. The field "sender" is a [contacts.Sender], except in requests of older programs and of processes without a
// cluster. The response contains either the fields of the response type or an error.
type (
	// joinRequest requests that the receiver adds a new member as a learner.
	joinRequest struct {
		Member kv.Member `json:"join"`
	}
	// neverVoteRequest is the joinRequest of a member that never votes. An older program rejects it, whereas
	// it would ignore the field NeverVote of a joinRequest.
	neverVoteRequest struct {
		Member kv.Member `json:"join-never-vote"`
	}
	// claimRequest asks for the ID of the member that an operator has added with the sender's peer
	// address. The field Member contains that address.
	claimRequest struct {
		Member kv.Member `json:"claim"`
	}
	membersRequest struct {
		Members bool `json:"meet"`
	}
	// membersResponse is the response to a joinRequest, claimRequest or membersRequest. If the field
	// Cluster is 0 in the response to a claimRequest, the claim is not complete. The requester must
	// then save its own member ID, which it finds in the list Members, and repeat the request.
	membersResponse struct {
		Cluster kv.ClusterID `json:"cluster,string,omitempty"`
		Members []kv.Member  `json:"members,omitempty"`
	}
	joinResponse struct {
		membersResponse
		Recoveries []memberfile.Recovery `json:"recoveries,omitempty"`
	}

	statusRequest struct {
		Status bool `json:"figures"`
	}
	statusResponse struct {
		Status *memberStatus `json:"figures,omitempty"`
	}

	autopilotRequest struct {
		Autopilot bool `json:"judgement"`
	}
	autopilotResponse struct {
		Report *autopilot.Report `json:"judgement,omitempty"`
	}

	// leadRequest asks whether the receiver can take over the leadership.
	leadRequest struct {
		Lead bool `json:"lead"`
	}
	leadResponse struct {
		Member  kv.MemberID `json:"member,string"`
		CanLead bool        `json:"can_lead"`
	}

	// removalRequest asks why a member was removed.
	removalRequest struct {
		Member kv.MemberID `json:"removal,string"`
	}
	removalResponse struct {
		Cause     machine.Removal `json:"cause"`
		DeadAfter time.Duration   `json:"dead_after"`
	}

	// memoryRequest reports to another member whether the sender has reached its memory limit.
	memoryRequest struct {
		Memory memoryReport `json:"memory"`
	}
	memoryReport struct {
		Member kv.MemberID `json:"member,string"`
		Full   bool        `json:"full"`
		Limit  int64       `json:"limit,omitempty"` // in bytes; older programs omit it
	}

	hashesRequest struct {
		Indexes []kv.Index `json:"hashes"`
	}
	hashesResponse struct {
		Hashes *consistency.Hashes `json:"hashes,omitempty"`
	}

	// changeMembersRequest requests a change of the member list from the leader. Caller is nil for a change that the
	// member itself requests.
	changeMembersRequest struct {
		Changes []machine.MemberChange `json:"change"`
		Caller  *kv.Caller             `json:"caller,omitempty"`
		Author  *kv.Author             `json:"author,omitempty"`
	}

	emptyResponse struct{}
)

type errorResponse struct {
	Code    kv.Code `json:"code,omitempty"`
	Message string  `json:"error,omitempty"`
	Unknown bool    `json:"unknown,omitempty"` // the request may have been executed
}

// peerMethods contains the function that handles each type of request. The name of the first field of the
// request identifies the type.
var peerMethods = []struct {
	name   string
	handle func(ctx context.Context, n *Node, request []byte) (any, error)
}{
	{"join", handler(serveJoin)},
	{"join-never-vote", handler(func(n *Node, ctx context.Context, r neverVoteRequest) (joinResponse, error) {
		return serveJoin(n, ctx, joinRequest(r))
	})},
	{"lead", handler(func(n *Node, _ context.Context, _ leadRequest) (leadResponse, error) {
		return leadResponse{n.id, managedCluster{n}.canLead()}, nil
	})},
	{"removal", handler(func(n *Node, _ context.Context, r removalRequest) (removalResponse, error) {
		return removalResponse{n.machine.RemovalOf(r.Member), n.machine.Settings().DeadAfter}, nil
	})},
	{"contact", handler(serveContact)},
	{"claim", handler((*Node).confirmClaim)},
	{"meet", handler(func(n *Node, _ context.Context, _ membersRequest) (membersResponse, error) {
		return membersResponse{n.machine.Cluster(), n.machine.Members()}, nil
	})},
	{"figures", handler(func(n *Node, _ context.Context, _ statusRequest) (statusResponse, error) {
		return statusResponse{n.memberStatus()}, nil
	})},
	{"judgement", handler(func(n *Node, _ context.Context, _ autopilotRequest) (autopilotResponse, error) {
		report := n.autopilot.Report()
		return autopilotResponse{&report}, nil
	})},
	{"journal", handler(func(n *Node, ctx context.Context, r journaling.Request) (journaling.Response, error) {
		return n.journal.Serve(ctx, r)
	})},
	{"keys", handler(func(n *Node, ctx context.Context, r keyhost.Request) (any, error) { return n.Keys.Serve(ctx, r) })},
	{"callers", handler(func(n *Node, _ context.Context, _ callersRequest) (*callersResponse, error) {
		return localCallers(n), nil
	})},
	{"memory", handler((*Node).setPeerMemory)},
	{"hashes", handler(func(n *Node, _ context.Context, r hashesRequest) (hashesResponse, error) {
		return hashesResponse{n.stateHashes(r.Indexes)}, nil
	})},
	{"change", handler(func(n *Node, ctx context.Context, r changeMembersRequest) (emptyResponse, error) {
		if r.Caller != nil {
			ctx = kv.WithCaller(ctx, *r.Caller)
		}
		ctx = kv.WithAuthor(ctx, *cmp.Or(r.Author, &kv.Author{Interface: kv.InterfaceEmbedded}))
		return emptyResponse{}, n.changeAsLeader(ctx, 0, r.Changes)
	})},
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

const peerCallTimeout = 5 * time.Second

func (n *Node) servePeerCall(data []byte) ([]byte, error) {
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(data, &fields); err != nil {
		return nil, fmt.Errorf("decode request: %w", err)
	}
	// A recovered member keeps its ID, so its old cluster would accept its status, hashes and journal.
	var sender contacts.Sender
	if fields["contact"] == nil && json.Unmarshal(fields["sender"], &sender) == nil && n.histories.Excludes(sender, knownMembers(n)) {
		return encodeError(errOtherHistory)
	}
	ctx, cancel := context.WithTimeout(asCluster(context.Background()), peerCallTimeout)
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

type bootstrapClient struct{ *transport.Transport }

func (c bootstrapClient) Call(ctx context.Context, addr string, payload []byte) ([]byte, error) {
	return c.Transport.Call(ctx, addr, append([]byte{callBootstrap}, payload...))
}

const statusTimeout = time.Second

var errNoAddr = errors.New("the member has no known address")

// callMember sends a request to all addresses of the member m at the same time, because some
// addresses can be outdated. It returns the first response that comes from m. To check this, it
// calls the callback, which returns the member ID in a response.
func callMember[Response any](
	ctx context.Context, n *Node, m kv.Member, request any, member func(*Response) kv.MemberID,
) (*Response, error) {
	addrs := n.peerAddrs(m)
	if len(addrs) == 0 || n.transport == nil {
		return nil, errNoAddr
	}
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	type result struct {
		response *Response
		err      error
	}
	results := make(chan result, len(addrs))
	for _, addr := range addrs {
		go func() {
			response := new(Response)
			err := n.callPeer(ctx, addr, request, response)
			switch from := member(response); {
			case errors.Is(err, context.DeadlineExceeded):
				err = fmt.Errorf("no response from %s within %v", addr, statusTimeout)
			case err != nil:
			case from == 0:
				err = kv.Errorf(kv.Unsupported, "the member runs a version that does not support this request; run the same version on all members")
			case from != m.ID:
				err = kv.Errorf(kv.FailedPrecondition, "address %s belongs to member %v", addr, from)
			}
			results <- result{response, err}
		}()
	}
	var errs []error
	for range addrs {
		r := <-results
		if r.err == nil {
			return r.response, nil
		}
		errs = append(errs, r.err)
	}
	return nil, errors.Join(errs...)
}
