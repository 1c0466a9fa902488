package process

import (
	"context"
	"io"
	"net"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// stoppable is a member that serves clients until the test requests its stop.
type stoppable struct {
	addr        string
	requestStop func()
	stopped     chan struct{}
}

func serveUntilStop(t *testing.T, node *concord.Node, limits Limits) *stoppable {
	listener := virtual.Listen(t)
	cfg := server.Config{Listeners: []net.Listener{listener}}
	limits.Apply(&cfg)
	requested, cancel := context.WithCancel(t.Context())
	ctx, dismiss := afterDismissal(requested)
	s := &stoppable{addr: listener.Addr().String(), requestStop: cancel, stopped: make(chan struct{})}
	go func() {
		defer close(s.stopped)
		if err := ServeClients(ctx, node, node, cfg, dismiss); err != nil {
			t.Error(err)
		}
	}()
	t.Cleanup(func() { <-s.stopped })
	return s
}

// watchOverHTTP opens watches, and returns the channel that receives the time at which each ends.
func watchOverHTTP(t *testing.T, addr string, watches int) <-chan time.Time {
	ended := make(chan time.Time, watches)
	web := &http.Client{Transport: virtual.Transport()}
	for range watches {
		response, err := web.Get("http://" + addr + "/v1/watch?prefix=a")
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			defer response.Body.Close()
			_, _ = io.Copy(io.Discard, response.Body) // ends with the stream
			ended <- time.Now()
		}()
	}
	return ended
}

func TestStopEndsWatchesGradually(t *testing.T) {
	for name, test := range map[string]struct {
		members, watches int
		limits           Limits
		want             time.Duration // between the first end and the last
	}{
		"many clients":    {members: 3, watches: 101, want: time.Second},
		"default limit":   {members: 3, watches: 1000, want: 999 * 7 * time.Millisecond},
		"higher limit":    {members: 3, watches: 1000, limits: Limits{Dismissal: time.Minute}, want: 999 * 10 * time.Millisecond},
		"lower limit":     {members: 3, watches: 200, limits: Limits{Dismissal: time.Second}, want: 199 * 5 * time.Millisecond},
		"few clients":     {members: 3, watches: 100},
		"no other member": {members: 1, watches: 101},
	} {
		virtual.Subtest(t, name, func(t *testing.T) {
			member := serveUntilStop(t, concordtest.Start(t, test.members).Node(0), test.limits)
			ended := watchOverHTTP(t, member.addr, test.watches)
			time.Sleep(time.Second)
			member.requestStop()
			var times []time.Time
			for range test.watches {
				times = append(times, <-ended)
			}
			if got := slices.MaxFunc(times, time.Time.Compare).Sub(slices.MinFunc(times, time.Time.Compare)); got != test.want {
				t.Errorf("the watches have ended within %v, want %v", got, test.want)
			}
		})
	}
}

// A client behind a load balancer has one address, and returns to the member that has dismissed it.
func TestDismissedClientsLoseNoChange(t *testing.T) { virtual.Run(t, testDismissedClientsLoseNoChange) }

func testDismissedClientsLoseNoChange(t *testing.T) {
	const clients = 120
	cluster := concordtest.Start(t, 3)
	stopping, other := serveUntilStop(t, cluster.Node(0), Limits{}), serveUntilStop(t, cluster.Node(1), Limits{})
	batches := make(chan struct{}, clients)
	for i := range clients {
		endpoints := []string{stopping.addr, other.addr}
		c, err := client.New(client.Config{Endpoints: endpoints[:1+i%2]})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		go func() {
			for _, err := range c.Watch(t.Context(), kv.WatchRequest{Key: []byte("a")}) {
				if err == nil {
					batches <- struct{}{}
				}
			}
		}()
		<-batches // the watch has started
	}
	stopping.requestStop()
	time.Sleep(time.Second) // 100 clients are dismissed
	if _, err := cluster.Node(1).Put(t.Context(), "a", "b"); err != nil {
		t.Fatal(err)
	}
	time.Sleep(100 * time.Millisecond)
	select {
	case <-stopping.stopped:
		t.Error("the member has not waited for its gRPC clients")
	default:
	}
	if len(batches) != clients {
		t.Errorf("%d of %d clients have received the change", len(batches), clients)
	}
}
