package limits

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

func TestRepeatedErrorsAreFindingsUnlessNormal(t *testing.T) {
	for _, c := range []struct {
		operation string
		err       error
		want      string // empty for no finding
	}{
		{"Range", &kv.CompactedError{Compacted: 7}, "compacted (Range)"},
		{"Txn", fmt.Errorf("secret: %w", kv.ErrTooManyOps), "too many operations"},
		{"Put", kv.ErrLeaseNotFound, "lease not found"},
		{"Put", kv.ErrUserNotFound, "not found"},
		{"Put", kv.ErrNoLeader, "fail, 5 so far: no leader"},
		{"Put", kv.Errorf(kv.InvalidArgument, "secret"), "invalid argument"},
		{"Put", errors.New("secret"), "internal"},
		{"Put", status.Error(codes.ResourceExhausted, "grpc: received message larger than max (9 vs. 8)"), "too large"},
		{"Compact", kv.ErrCompacted, ""},
		{"LeaseRevoke", kv.ErrLeaseNotFound, ""},
		{"Leader", status.Error(codes.Unknown, "election: no leader"), ""},
		{"Lock", context.DeadlineExceeded, ""},
		{"Watch", context.Canceled, ""},
		{"UserAdd", kv.ErrUserExists, ""},
		{"", kv.ErrKeyNotFound, ""},
		{"", wire.ErrConditionFailed, ""},
		{"", coord.ErrHeld, ""},
	} {
		for _, err := range []error{c.err, wire.ToStatus(c.err)} {
			synctest.Test(t, func(t *testing.T) {
				l := New(Options{})
				for range 5 {
					l.FailedIn(c.operation, gate.Client{}, err)
					time.Sleep(time.Second)
				}
				found := l.Findings()
				text := fmt.Sprint(found)
				if (len(found) == 0) != (c.want == "") || !strings.Contains(text, c.want) || strings.Contains(text, "secret") {
					t.Errorf("%s with %v: got %s, want %q", c.operation, err, text, c.want)
				}
			})
		}
	}
}

func TestBurstOfErrorsIsNoFinding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(Options{})
		for range 300 {
			l.Failed(gate.Client{}, kv.ErrCompacted)
			l.Failed(gate.Client{}, kv.ErrLeaderChanged)
			time.Sleep(10 * time.Millisecond)
		}
		if found := l.Findings(); len(found) > 0 {
			t.Errorf("got %v", found)
		}
	})
}

func TestFindingFollowsThePausesOfItsClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(Options{})
		for i, pause := range []time.Duration{1, 2, 4, 8, 16, 32, 64, 120, 1, 1} {
			l.Failed(gate.Client{}, kv.ErrPermissionDenied)
			time.Sleep(pause * time.Second)
			if found := l.Findings(); i >= 4 && (len(found) != 1 || found[0].Ended != 0) {
				t.Fatalf("after %d s: got %v, want a current finding", pause, found)
			}
		}
		time.Sleep(10 * time.Second)
		if found := l.Findings(); len(found) != 1 || found[0].Ended == 0 {
			t.Errorf("got %v, want a lingering finding", found)
		}
		time.Sleep(30 * time.Second)
		if found := l.Findings(); len(found) > 0 {
			t.Errorf("got %v after the end", found)
		}
	})
}

func TestOccasionalErrorsHideNoRefusal(t *testing.T) {
	const maxEpisodes = 256
	synctest.Test(t, func(t *testing.T) {
		l := New(Options{})
		host := func(i int) gate.Client {
			return gate.Client{Origin: gate.Origin{Addr: &net.TCPAddr{IP: net.IPv4(10, 0, byte(i>>8), byte(i))}}}
		}
		for range 2 { // ended episodes must free their share
			for range 5 {
				for i := range maxEpisodes + 10 {
					l.Failed(host(i), kv.ErrCompacted)
				}
				l.Failed(host(1), kv.ErrInvalidAuthToken)
				time.Sleep(time.Second)
			}
			found := kv.MergeFindings(l.Findings())
			if len(found) != 1+maxEpisodes {
				t.Fatalf("got %d findings, want %d", len(found), 1+maxEpisodes)
			}
			if found[0].Subject != "address:10.0.0.1" || !strings.Contains(found[0].Problem, "token") || found[1].Kind != "client_errors" {
				t.Fatalf("got %v, want the refused token first, and then another kind", found[:2])
			}
			time.Sleep(time.Minute)
			l.Findings()
		}
	})
}

func TestCostCountsOnlyRefusals(t *testing.T) {
	l := New(Options{})
	for _, err := range []error{kv.ErrLeaderChanged, kv.ErrCompacted, kv.ErrPermissionDenied} {
		l.Failed(gate.Client{}, err)
	}
	if got := l.recognize(gate.Client{}).refusals; len(got) != 1 || got["PERMISSION_DENIED"] != 1 {
		t.Errorf("got %v, want only the missing permission", got)
	}
}
