//go:build unix

package failures

import (
	"context"
	"strconv"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/metadata"
)

// Kubernetes requires a leader for its watches. If they end, it may list all its objects again.
func TestFailuresOfTheLeaderKeepWatches(t *testing.T) {
	p := buildPrograms(t)
	for _, server := range []string{"etcd", "concord etcd"} {
		t.Run(server, func(t *testing.T) {
			w := p.start(t, server)
			defer w.Close()
			cfg := clientv3.Config{Logger: zap.NewNop()}
			for _, m := range w.Members {
				cfg.Endpoints = append(cfg.Endpoints, m.ClientAddr)
			}
			c, err := clientv3.New(cfg)
			check(t, err)
			defer c.Close()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()

			var watches []clientv3.WatchChan
			for i := range 30 { // each has its own stream, and the client spreads them over the members
				stream := metadata.AppendToOutgoingContext(ctx, "stream", strconv.Itoa(i))
				watches = append(watches, c.Watch(clientv3.WithRequireLeader(stream), "a", clientv3.WithRev(1)))
			}
			leader, err := w.Leader(ctx)
			check(t, err)
			leader.Kill()
			_, err = w.Leader(ctx)
			check(t, err)
			w.post("kv/put", `{"key":"YQ=="}`)
			for i, watch := range watches {
				if r := <-watch; len(r.Events) != 1 {
					t.Errorf("watch %d has %d events and the error %v, want the put", i, len(r.Events), r.Err())
				}
			}
		})
	}
}
