package member

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/cluster/secret"
	"github.com/concord-kv/concord/kv"
)

func TestWaitingProcessSaysWhatItObserves(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		for _, mistake := range []Option{Secret(secret.New()), func(c *Config) { c.Cluster.Name = "other" }} {
			f := newDiscoveryCluster(t, 6, 1)
			f.open(5)
			f.size = 3
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			var got string
			_, _ = f.tryOpen(ctx, 0, mistake, func(c *Config) { c.OnWaiting = func(reason string) { got = reason } })
			cancel()
			observed, _, _ := strings.Cut(got, "; start the others")
			if !strings.Contains(observed, "("+f.addrs[5]+" has another secret or cluster name") || strings.Count(observed, ", ") != 2 {
				t.Errorf("got %q, want three observations, the other secret first", got)
			}
			if strings.Contains(got, "test") {
				t.Errorf("%q names the other cluster", got)
			}
		}
	})
}

func TestMissingVotersHaveTheReasonOfTheAutopilot(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		f := newDiscoveryCluster(t, 2, 1)
		f.open(0)
		f.open(1)
		time.Sleep(10 * time.Second)
		d, err := f.nodes[0].doctor.Diagnose(t.Context(), kv.DiagnosisRequest{})
		if got := fmt.Sprint(d.Findings); err != nil || !strings.Contains(got, "together with one more learner") {
			t.Errorf("got %s (%v)", got, err)
		}
	})
}
