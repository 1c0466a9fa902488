package wire

import (
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/keys/localfault"
	"github.com/concord-kv/concord/kv"
)

func TestErrorTable(t *testing.T) {
	for i, row := range errorTable {
		if !regexp.MustCompile(`^[A-Z]+(_[A-Z]+)*$`).MatchString(row.reason) || row.reason == reasonOther || row.reason == reasonStarting {
			t.Errorf("%v has the invalid reason %q", row.err, row.reason)
		}
		for _, before := range errorTable[:i] {
			if errors.Is(row.err, before.err) {
				t.Errorf("the row of %v is never used, because the row of %v comes first", row.err, before.err)
			}
			if row.reason == before.reason {
				t.Errorf("two rows have the reason %s", row.reason)
			}
		}
	}
	if len(codeTable) != int(kv.Unsupported)+1 {
		t.Errorf("%d codes have a status, want %d", len(codeTable), int(kv.Unsupported)+1)
	}
}

// Clients of 0.8.0 recognize these errors only by their reason.
func TestReleasedReasons(t *testing.T) {
	for reason, err := range map[string]error{
		"REQUEST_TOO_OLD": kv.ErrRequestTooOld, "TOO_MANY_CLIENTS": kv.ErrTooManyClients, "TOO_MANY_UPLOADS": kv.ErrTooManyUploads,
		"DIVERGENT": kv.ErrDataMismatch, "KEY_TOO_LARGE": kv.ErrKeyTooLarge, "INVALID_TTL": kv.ErrInvalidTTL, "NOT_MOVED": kv.ErrNotMoved,
		"NO_MEMORY": kv.ErrNoMemory, "RATE_LIMITED": kv.ErrRateLimited, "TOO_MANY_STREAMS": kv.ErrTooManyStreams,
		"TOO_MANY_WATCHES": kv.ErrTooManyWatches, "TOO_MANY_LOGINS": kv.ErrTooManyLogins, "SLOW_READER": kv.ErrSlowReader,
	} {
		if got := detailOf(status.Convert(ToStatus(err))).GetReason(); got != reason {
			t.Errorf("%v has the reason %q, want %q", err, got, reason)
		}
	}
	if got := detailOf(status.Convert(ToStatus(kv.ErrNoPasswordUser))).GetMetadata()["message"]; got != kv.ErrNoPasswordUser.Message {
		t.Errorf("a client that does not know the reason receives the message %q", got)
	}
}

func TestStatusesOfOtherServers(t *testing.T) {
	other := func(code codes.Code, message string) error {
		return withDetail(status.New(code, etcdPrefix+message), reasonOther, map[string]string{"message": message})
	}
	for _, c := range []struct{ sent, want error }{
		{rpctypes.ErrGRPCTimeoutDueToLeaderFail, kv.ErrTimeout},
		{rpctypes.ErrGRPCTimeoutWaitAppliedIndex, kv.ErrTimeout},
		{rpctypes.ErrGRPCPeerURLExist, kv.ErrMemberExists},
		{rpctypes.ErrGRPCBadLeaderTransferee, kv.ErrMemberNotFound},
		{rpctypes.ErrGRPCMemberNotEnoughStarted, kv.ErrUnhealthyCluster},
		{rpctypes.ErrGRPCRequestTooManyRequests, kv.ErrOverloaded},
		{StartingStatus("waits for n2"), kv.ErrNoLeader},
		// Errors that a member has received from another member.
		{other(codes.Unavailable, kv.ErrQuarantined.Message), kv.ErrQuarantined},
		{other(codes.InvalidArgument, kv.ErrPasswordTooLong.Message), kv.ErrPasswordTooLong},
		// A later server with a reason that this version does not know.
		{withDetail(status.Convert(rpctypes.ErrGRPCNoSpace), "NO_QUOTA", nil), kv.ErrNoSpace},
	} {
		if got := FromStatus(status.Convert(c.sent)); !errors.Is(got, c.want) || kv.CodeOf(got) != kv.CodeOf(c.want) {
			t.Errorf("%v became %v with the code %v, want %v", c.sent, got, kv.CodeOf(got), c.want)
		}
	}
	if got := FromStatus(status.New(codes.Unavailable, "connection reset")); got != nil {
		t.Errorf("an error of gRPC itself became %v, want nil", got)
	}
}

func TestHTTPErrorsFromOtherMembers(t *testing.T) {
	for _, row := range errorTable {
		for _, message := range []string{row.err.Message, row.err.Message + ": detail", ""} {
			body := Error{Code: CodeName(row.err.Code), Reason: reasonOther, Message: message}
			if got := body.Err(); errors.Is(got, row.err) != (message != "") {
				t.Errorf("errors.Is is wrong for the message %q and %v", message, row.err)
			}
		}
	}
}

func TestHTTPStatusAndAdvice(t *testing.T) {
	for _, c := range []struct {
		err          error
		status       int
		reason, next string
	}{
		{errors.New("odd"), http.StatusInternalServerError, "OTHER", ""},
		{&kv.Error{Code: 200, Message: "odd"}, http.StatusInternalServerError, "OTHER", ""},
		{ErrConditionFailed, http.StatusPreconditionFailed, "CONDITION_FAILED", ""},
		{kv.WithNextStep(kv.ErrRequestTooLarge, "own"), http.StatusRequestEntityTooLarge, "REQUEST_TOO_LARGE", "own"},
		{kv.ErrKeyTooLarge, http.StatusBadRequest, "KEY_TOO_LARGE", "use a shorter key"},
		{kv.ErrRoleNotFound, http.StatusNotFound, "ROLE_NOT_FOUND", "check the name in the list of roles"},
		{kv.ErrLeaseExists, http.StatusConflict, "LEASE_EXISTS", ""},
	} {
		if e, status := ErrorOf(fmt.Errorf("put: %w", c.err)); status != c.status || e.Reason != c.reason || e.Next != c.next {
			t.Errorf("%v: %d %+v, want %d, %s and %q", c.err, status, e, c.status, c.reason, c.next)
		}
	}
}

// A missing key or lease is a frequent result, so its status must not be built for each request.
func TestPlainErrorsUseFixedStatus(t *testing.T) {
	if got := ToStatus(kv.ErrLeaseNotFound); got != rpctypes.ErrGRPCLeaseNotFound {
		t.Errorf("got %#v, want etcd's own value", got)
	}
}

// A client of a lock must stop its work after one of these errors, and can wait after the other.
func TestReasonsOfLocks(t *testing.T) {
	for want, err := range map[string]error{"LOCK_HELD": coord.ErrHeld, "LOCK_LOST": coord.ErrLost} {
		if e, _ := ErrorOf(kv.WithNextStep(err, "wait")); e.Reason != want || !errors.Is(e.Err(), err) {
			t.Errorf("%v has the reason %s, want %s", err, e.Reason, want)
		}
	}
}

func TestLocalFaultKeepsWhatEarlierStepsHaveDone(t *testing.T) {
	full := fmt.Errorf("put: %w", localfault.Mark(kv.ErrNoSpace, "the disk is full"))
	got, code := ErrorOf(kv.WithNextStep(WithOutcome(full, OutcomeUnknown), "resume it"))
	if code != http.StatusServiceUnavailable || got.Reason != "NO_LEADER" || got.Outcome != OutcomeUnknown || got.Next != "resume it" {
		t.Errorf("got status %d with %+v, want 503 with NO_LEADER, the outcome and the advice", code, got)
	}
	if err := FromStatus(status.Convert(ToStatus(errors.Join(kv.ErrTimeout, full)))); !errors.Is(err, kv.ErrTimeout) {
		t.Errorf("after a step with an unknown outcome: got %v, want %v", err, kv.ErrTimeout)
	}
	if !IsBlocked(status.Convert(ToStatus(full))) || IsBlocked(status.Convert(ToStatus(fmt.Errorf("put: %w", kv.ErrNoLeader)))) {
		t.Error("IsBlocked does not tell a local fault from a missing leader")
	}
}
