package limits

import (
	"context"
	"errors"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord/kv"
)

// spentToken returns a sender that has used up its burst.
func spentToken(t *testing.T, own *kv.TokenLimits) (*Limits, sender) {
	l := New(Options{TokenLimits: func(uint64) (kv.TokenLimits, bool) { return *own, true }})
	s := sender{caller: l.named("token:a").caller, mark: 7}
	for range minTokenBurst {
		wantAdmission(t.Context(), t, l, s, 0, nil)
	}
	return l, s
}

func wantAdmission(ctx context.Context, t *testing.T, l *Limits, s sender, delay time.Duration, want error) {
	t.Helper()
	start := time.Now()
	if _, err := l.admitRequest(ctx, s); !errors.Is(err, want) || time.Since(start) != delay {
		t.Errorf("class %d: got %v after %v, want %v after %v", s.class, err, time.Since(start), want, delay)
	}
}

func TestRequestsOfTokenWaitInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, own := t.Context(), kv.TokenLimits{Rate: 10}
		l, s := spentToken(t, &own)
		var waiting sync.WaitGroup
		defer waiting.Wait()
		for delay := 100 * time.Millisecond; delay <= maxRateDelay; delay += 100 * time.Millisecond {
			waiting.Go(func() { wantAdmission(ctx, t, l, s, delay, nil) })
			synctest.Wait()
		}
		wantAdmission(ctx, t, l, s, 0, kv.ErrRateLimited)
		own.Rate = 1000
		wantAdmission(ctx, t, l, s, 0, nil)
	})
}

func TestDelayRespectsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, s := spentToken(t, &kv.TokenLimits{Rate: 1})
		ctx, cancel := context.WithTimeout(t.Context(), 2500*time.Millisecond)
		defer cancel()
		wantAdmission(ctx, t, l, s, time.Second, nil)
		wantAdmission(ctx, t, l, s, 0, kv.ErrRateLimited)
		ctx, cancel = context.WithCancel(t.Context())
		time.AfterFunc(time.Millisecond, cancel)
		wantAdmission(ctx, t, l, s, time.Millisecond, context.Canceled)
	})
}

func TestClassesAreLimitedSeparately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, s := spentToken(t, &kv.TokenLimits{Rate: 1})
		for s.class = leaseClass; s.class <= probeClass; s.class++ {
			for range minUpkeepRate {
				wantAdmission(t.Context(), t, l, s, 0, nil)
			}
			wantAdmission(t.Context(), t, l, s, time.Second/minUpkeepRate, nil)
		}
	})
}

func TestClassOfRequest(t *testing.T) {
	for request, want := range map[string]class{
		"PUT /v1/keys/leases/a": workClass, "POST /v1/leases": workClass, "POST /v1/locks/a": workClass, "GET /v1/locks/a": workClass,
		"PUT /v1/leases/1": leaseClass, "PUT /v1/locks/a": leaseClass, "DELETE /v1/locks/a": leaseClass, "PATCH /v1/queue-claims/a": leaseClass,
		"PUT /v1/services/a": leaseClass, "GET /v1/services/a": workClass,
		"GET /v1/watch": watchClass, "GET /v1/watch?initial=false": watchClass, "GET /v1/watch?initial": workClass,
		"GET /v1/cluster/identity": probeClass, "GET /v1/cluster/status": workClass,
	} {
		method, target, _ := strings.Cut(request, " ")
		if got := classOfHTTP(httptest.NewRequest(method, target, nil)); got != want {
			t.Errorf("%s: class %d, want %d", request, got, want)
		}
	}
	progress := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: new(pb.WatchProgressRequest)}}
	for request, want := range map[any]class{
		new(pb.RangeRequest): workClass, &pb.RangeRequest{CountOnly: true, RangeEnd: []byte{0}}: workClass,
		&pb.RangeRequest{CountOnly: true}: probeClass, progress: progressClass,
	} {
		if got := (sender{}).of(request).class; got != want {
			t.Errorf("%v: class %d, want %d", request, got, want)
		}
	}
}
