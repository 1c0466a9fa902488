package embedded_test

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/embedded"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/loopback"
	"github.com/concord-kv/concord/test/harness/poll"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// program is one copy of an application.
type program struct {
	t            *testing.T
	dir, clients string
	opts         []embedded.Option

	calls  chan *concord.Node // each call of the work function sends its node
	result chan error
	stop   func() error
}

func newProgram(t *testing.T, more ...embedded.Option) *program {
	p := &program{t: t, dir: filepath.Join(t.TempDir(), "data"), clients: loopback.For(t)}
	p.opts = append([]embedded.Option{
		embedded.Set("data-dir", p.dir), embedded.Set("client-addr", p.clients), embedded.Set("dns-addr", "off"),
		embedded.Logger(slog.New(slog.NewTextHandler(t.Output(), nil)).With("program", p.clients)),
	}, more...)
	return p
}

func newThree(t *testing.T, more ...embedded.Option) (programs []*program) {
	secret := concord.NewSecret()
	peers := []string{loopback.For(t), loopback.For(t), loopback.For(t)}
	for i, name := range []string{"a", "b", "c"} {
		p := newProgram(t, slices.Concat(more, []embedded.Option{
			embedded.Cluster("test"), embedded.Name(name), embedded.Secret(secret), embedded.Set("no-multicast", "true"),
			embedded.Set("peer-addr", peers[i]), embedded.Set("gossip-addr", "127.0.0.1:0"), embedded.Set("join", strings.Join(peers, ",")),
		})...)
		programs = append(programs, p)
	}
	return programs
}

// startThree starts three copies that form a cluster, and returns them with their nodes.
func startThree(t *testing.T, more ...embedded.Option) (programs []*program, nodes []*concord.Node) {
	programs = newThree(t, more...)
	for _, p := range programs {
		p.start()
	}
	for _, p := range programs {
		nodes = append(nodes, p.await())
	}
	return programs, nodes
}

func (p *program) start() *program {
	ctx, cancel := context.WithCancel(context.Background())
	calls, result := make(chan *concord.Node, 10), make(chan error, 1)
	go func() {
		defer close(result)
		result <- embedded.Run(ctx, func(ctx context.Context, db *concord.Node) error {
			calls <- db
			for _, err := range db.Watch(ctx, kv.WatchRequest{Key: []byte("unused")}) {
				if err != nil {
					return err
				}
			}
			return ctx.Err()
		}, p.opts...)
	}()
	stop := sync.OnceValue(func() error {
		cancel()
		return <-result
	})
	p.t.Cleanup(func() { _ = stop() }) // the second of three stops costs the majority
	p.calls, p.result, p.stop = calls, result, stop
	return p
}

// await returns the node of the next call of the work function.
func (p *program) await() *concord.Node {
	p.t.Helper()
	select {
	case db := <-p.calls:
		return db
	case err := <-p.result:
		p.t.Fatalf("Run has returned: %v", err)
	case <-time.After(2 * time.Minute):
		p.t.Fatal("Run has not called the work function")
	}
	return nil
}

func (p *program) checkStatus(path, token string, want int) {
	p.t.Helper()
	request, err := http.NewRequestWithContext(p.t.Context(), http.MethodGet, "http://"+p.clients+path, nil)
	must(p.t, err)
	request.Close = true
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	response, err := http.DefaultClient.Do(request)
	must(p.t, err)
	defer response.Body.Close()
	if body, _ := io.ReadAll(response.Body); response.StatusCode != want {
		p.t.Errorf("GET %s: status %d, want %d: %s", path, response.StatusCode, want, body)
	}
}

// awaitReason waits until the member names a reason why it is not ready.
func (p *program) awaitReason(reason string) {
	p.t.Helper()
	poll.Until(p.t, reason, func() bool {
		if len(p.calls) > 0 {
			p.t.Fatal("the member is ready")
		}
		response, err := http.Get("http://" + p.clients + "/readyz")
		if err != nil {
			return false
		}
		defer response.Body.Close()
		body, _ := io.ReadAll(response.Body)
		return strings.Contains(string(body), reason)
	})
}

// retry repeats a call that can fail during an election.
func retry(t *testing.T, call func() error) {
	t.Helper()
	deadline := time.Now().Add(time.Minute)
	err := call()
	for kv.CodeOf(err) == kv.Unavailable && time.Now().Before(deadline) {
		time.Sleep(10 * time.Millisecond)
		err = call()
	}
	must(t, err)
}

func put(t *testing.T, db *concord.Node, value string) {
	t.Helper()
	retry(t, func() error {
		_, err := db.Put(t.Context(), "k", value)
		return err
	})
}

func checkValue(t *testing.T, db *concord.Node, want string) {
	t.Helper()
	retry(t, func() error {
		k, err := db.Get(t.Context(), "k", kv.Strong)
		if err == nil && string(k.Value) != want {
			t.Errorf("value %q, want %q", k.Value, want)
		}
		return err
	})
}
