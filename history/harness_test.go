package history_test

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/history"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
)

// fixture is a member with a history, its server, and a client with the name alice.
type fixture struct {
	testing.TB
	*client.Client
	ctx     context.Context
	cluster *concordtest.Cluster
	node    *concord.Node
	addr    string
}

func start(t testing.TB, opts ...concord.Option) *fixture {
	return startWithout(t, append(opts, concord.EnableHistory())...)
}

// startWithout starts a member whose history is disabled.
func startWithout(t testing.TB, opts ...concord.Option) *fixture {
	t.Helper()
	f := &fixture{TB: t, ctx: t.Context(), cluster: concordtest.Start(t, 1, append(opts, concord.Logger(slog.New(slog.DiscardHandler)))...)}
	f.node = f.cluster.Node(0)
	f.serve(server.Config{})
	return f
}

func (f *fixture) serve(cfg server.Config) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	f.check(err)
	cfg.Listeners, f.addr = []net.Listener{l}, l.Addr().String()
	s, err := server.New(f.node, f.node, cfg)
	f.check(err)
	done := make(chan error, 1)
	go func() { done <- s.Run(f.ctx) }()
	f.Cleanup(func() { f.check(<-done) })
	f.Client = f.as(client.Config{Author: "alice"}).Client
}

// as returns the fixture with another client.
func (f *fixture) as(cfg client.Config) *fixture {
	cfg.Endpoints, cfg.Timeout = []string{f.addr}, time.Minute
	c, err := client.New(cfg)
	f.check(err)
	f.Cleanup(func() { f.check(c.Close()) })
	other := *f
	other.Client = c
	return &other
}

func (f *fixture) check(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *fixture) equal(got, want any) {
	f.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		f.Fatalf("got %q, want %q", fmt.Sprint(got), fmt.Sprint(want))
	}
}

// write makes changes of the form KEY=VALUE or -PREFIX at one revision.
func (f *fixture) write(changes string) kv.Revision {
	f.Helper()
	var t kv.Txn
	for _, change := range strings.Fields(changes) {
		if prefix, ok := strings.CutPrefix(change, "-"); ok {
			t.Success = append(t.Success, kv.Op{Kind: kv.OpDelete, Key: []byte(prefix), End: kv.Prefix([]byte(prefix))})
		} else {
			key, value, _ := strings.Cut(change, "=")
			t.Success = append(t.Success, kv.Op{Kind: kv.OpPut, Key: []byte(key), Value: []byte(value)})
		}
	}
	res, err := f.Txn(f.ctx, t)
	f.check(err)
	return res.Revision
}

// compact removes all old revisions from memory.
func (f *fixture) compact() {
	f.Helper()
	_, err := f.node.Compact(f.ctx, f.node.Status().Revision)
	f.check(err)
}

func text(kvs []kv.KeyValue) string {
	var all []string
	for _, k := range kvs {
		if !strings.HasPrefix(string(k.Key), kv.ReservedPrefix) {
			all = append(all, fmt.Sprintf("%s=%s", k.Key, k.Value))
		}
	}
	return strings.Join(all, " ")
}

// expect checks all keys except the reserved ones.
func (f *fixture) expect(want string) {
	f.Helper()
	res, err := f.node.Range(f.ctx, kv.Range{Key: []byte{0}, End: []byte{0}})
	f.check(err)
	f.equal(text(res.KVs), want)
}

func revisions(all ...kv.Revision) history.UndoRequest { return history.UndoRequest{Revisions: all} }

func prefixTo(prefix string, rev kv.Revision) history.UndoRequest {
	return history.UndoRequest{Key: []byte(prefix), End: kv.Prefix([]byte(prefix)), To: rev}
}

func (f *fixture) plan(r history.UndoRequest) *history.Plan {
	f.Helper()
	p, err := history.PlanUndo(f.ctx, f.Client, r)
	f.check(err)
	return p
}

func (f *fixture) try(r history.UndoRequest) (history.UndoResult, error) {
	p, err := history.PlanUndo(f.ctx, f.Client, r)
	if err != nil {
		return history.UndoResult{}, err
	}
	return p.Commit(f.ctx)
}

// undo returns the revisions that the undo has written.
func (f *fixture) undo(r history.UndoRequest) []kv.Revision {
	f.Helper()
	res, err := f.try(r)
	f.check(err)
	f.equal(res.Warning, "")
	return res.Revisions
}

func skipped(p *history.Plan) string {
	var all []string
	for _, s := range p.Skipped {
		all = append(all, fmt.Sprintf("%s:%s", s.Key, s.Reason))
	}
	return strings.Join(all, " ")
}

// http sends a request of the form "METHOD PATH". headers contains names and values.
func (f *fixture) http(request, body string, headers ...string) (status int, response string) {
	f.Helper()
	method, path, _ := strings.Cut(request, " ")
	r, err := http.NewRequestWithContext(f.ctx, method, "http://"+f.addr+path, strings.NewReader(body))
	f.check(err)
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	r.Close = true
	resp, err := http.DefaultClient.Do(r)
	f.check(err)
	defer resp.Body.Close()
	all, err := io.ReadAll(resp.Body)
	f.check(err)
	return resp.StatusCode, string(all)
}

// enableAuth enables authentication, and returns a function that creates a client with access to a
// prefix.
func (f *fixture) enableAuth() func(access kv.Access, prefix string) *fixture {
	_, err := f.node.AddUser(f.ctx, kv.NewUser{Name: "root", NoPassword: true})
	f.check(err)
	_, err = f.node.AddRole(f.ctx, "root")
	f.check(err)
	_, err = f.node.GrantRole(f.ctx, "root", "root")
	f.check(err)
	_, err = f.node.EnableAuth(f.ctx)
	f.check(err)
	return func(access kv.Access, prefix string) *fixture {
		secret := kv.NewSecretToken()
		id, err := kv.ParseSecretToken(secret)
		f.check(err)
		permission := kv.Permission{Access: access, Key: []byte(prefix), End: kv.Prefix([]byte(prefix))}
		_, _, err = f.node.CreateToken(f.ctx, kv.NewAccessToken{ID: id, Permissions: []kv.Permission{permission}})
		f.check(err)
		return f.as(client.Config{Token: secret, Author: "alice"})
	}
}

func TestMain(m *testing.M) {
	// The tests mostly wait for the journal, so more of them can run than there are cores.
	if err := flag.Set("test.parallel", "8"); err != nil {
		panic(err)
	}
	m.Run()
}
