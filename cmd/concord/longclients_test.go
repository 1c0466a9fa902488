package main

import (
	"context"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"iter"
	"log/slog"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/config"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/cli"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

// clientKind determines how a test finds out whether a client that still runs has the right data.
type clientKind int

const (
	// showsState prints the current value of the key app/k, of the election leader, or of the
	// service web.
	showsState clientKind = iota
	// showsChanges prints each change of these.
	showsChanges
	// awaitsLast prints only lastValue, and then ends.
	awaitsLast
	// ownsKey has a key below its name.
	ownsKey
	// showsStatus prints its result repeatedly.
	showsStatus
)

// longClient is a command, a Go function or an HTTP stream that runs until it is stopped. In args,
// NAME is a name that only this client uses.
type longClient struct {
	name string // the command, the Go names separated by spaces, or the route
	kind clientKind
	args string // of a command; for a stream, its target
	run  func(ctx context.Context, c *client.Client, name string, out io.Writer) error
}

func printAll[T any](out io.Writer, all iter.Seq2[T, error]) error {
	for v, err := range all {
		if err != nil && kv.CodeOf(err) != kv.Unavailable {
			return err
		}
		fmt.Fprintf(out, "%s\n", any(v))
	}
	return nil
}

func holdUntilEnd(ctx context.Context) error {
	<-ctx.Done()
	return context.Cause(ctx)
}

func holdLock(ctx context.Context) func(*coord.Lock, error) error {
	return func(l *coord.Lock, err error) error {
		if err != nil {
			return err
		}
		defer context.AfterFunc(ctx, func() { _ = l.Release(context.WithoutCancel(ctx)) })()
		return holdUntilEnd(l.Context())
	}
}

type appConfig struct{ K string }

var longClients = []longClient{
	{name: "watch", kind: showsChanges, args: "watch app/k --rev 1"},
	{name: "watch", kind: showsState, args: "watch app/k --initial"},
	{name: "wait", kind: awaitsLast, args: "wait app/k --until value==\"" + lastValue + "\""},
	{name: "run", args: "run --prefix app/ --random-delay 0 -- sh SCRIPT"},
	{name: "template", args: "template SCRIPT.tmpl SCRIPT.out --reload cat<SCRIPT.out"},
	{name: "queue work", args: "queue work jobs -- cat"},
	{name: "elect", args: "elect --watch leader"},
	{name: "service watch", args: "service watch web"},
	{name: "lock", kind: ownsKey, args: "lock NAME --ttl 1h"},
	{name: "elect", kind: ownsKey, args: "elect NAME --ttl 1h"},
	{name: "service run", kind: ownsKey, args: "service run NAME --address 127.0.0.1 --port PORT --drain 0 --ttl 3s -- sh SCRIPT"},
	{name: "service register", kind: ownsKey, args: "service register NAME --address 127.0.0.1 --port PORT --ttl 3s --keep-alive"},
	{name: "lease keep-alive", kind: showsStatus, args: "lease keep-alive 77"},
	{name: "top", kind: showsStatus, args: "top --interval 300ms -o json"},
	{name: "audit", kind: showsChanges, args: "audit --follow --since 1h"},
	{name: "GET /v1/locks/{name...}", args: "/v1/locks/leader?watch"},
	{name: "GET /v1/watch", args: "/v1/watch?key=app/k&initial"},
	{name: "GET /v1/services/{instance...}", args: "/v1/services/web?watch"},
	{name: "config.Follow", run: func(ctx context.Context, c *client.Client, _ string, out io.Writer) error {
		return printAll(out, config.Follow(ctx, c, "app/"))
	}},
	{name: "config.Bind config.BindJSON config.Binding.Changes", run: func(ctx context.Context, c *client.Client, _ string, out io.Writer) error {
		b, err := config.Bind(ctx, c, "app/", appConfig{})
		if err != nil {
			return err
		}
		defer b.Close()
		fmt.Fprintln(out, b.Get())
		return printAll(out, b.Changes(ctx))
	}},
	{name: "config.BindCached config.BindJSONCached", run: func(ctx context.Context, c *client.Client, _ string, out io.Writer) error {
		dir, err := os.MkdirTemp("", "concord-cache-")
		if err != nil {
			return err
		}
		defer os.RemoveAll(dir)
		b, err := config.BindCached(ctx, c, "app/", appConfig{}, config.Cache{File: filepath.Join(dir, "cache")})
		if err != nil {
			return err
		}
		defer b.Close()
		fmt.Fprintln(out, b.Get())
		return printAll(out, b.Changes(ctx))
	}},
	{name: "service.Watch", run: func(ctx context.Context, c *client.Client, _ string, out io.Writer) error {
		return printAll(out, service.Watch(ctx, c, "web"))
	}},
	{name: "coord.Election.Observe", run: func(ctx context.Context, c *client.Client, _ string, out io.Writer) error {
		return printAll(out, coord.NewElection(c, "leader").Observe(ctx))
	}},
	{name: "coord.Queue.Work coord.Queue.Next", run: func(ctx context.Context, c *client.Client, _ string, out io.Writer) error {
		return coord.NewQueue(c, "queue").Work(ctx, func(_ context.Context, j *coord.Job) error {
			_, err := out.Write(j.Data)
			return err
		})
	}},
	{name: "coord.Barrier.Wait", kind: awaitsLast, run: func(ctx context.Context, c *client.Client, _ string, out io.Writer) error {
		err := coord.NewBarrier(c, "barrier").Wait(ctx)
		if err == nil {
			fmt.Fprintln(out, lastValue)
		}
		return err
	}},
	{name: "coord.Acquire coord.NewLease", kind: ownsKey, run: func(ctx context.Context, c *client.Client, name string, _ io.Writer) error {
		return holdLock(ctx)(coord.Acquire(ctx, c, name, coord.TTL(time.Hour)))
	}},
	{name: "coord.Election.Campaign", kind: ownsKey, run: func(ctx context.Context, c *client.Client, name string, _ io.Writer) error {
		return holdLock(ctx)(coord.NewElection(c, name, coord.TTL(time.Hour)).Campaign(ctx, "x"))
	}},
	{name: "coord.Do", kind: ownsKey, run: func(ctx context.Context, c *client.Client, name string, _ io.Writer) error {
		return coord.Do(ctx, c, name, holdUntilEnd, coord.TTL(time.Hour))
	}},
	{name: "coord.Lead", kind: ownsKey, run: func(ctx context.Context, c *client.Client, name string, _ io.Writer) error {
		return coord.Lead(ctx, c, name, holdUntilEnd, coord.TTL(time.Hour))
	}},
	{name: "coord.Register", kind: ownsKey, run: func(ctx context.Context, c *client.Client, name string, _ io.Writer) error {
		return coord.Register(ctx, c, name+"/a", "x", coord.TTL(time.Hour))
	}},
	{
		name: "coord.DoubleBarrier.Enter coord.DoubleBarrier.Leave", kind: ownsKey,
		run: func(ctx context.Context, c *client.Client, name string, _ io.Writer) error {
			_, err := coord.NewDoubleBarrier(c, name, 2, coord.TTL(time.Hour)).Enter(ctx)
			return err
		},
	},
	{name: "service.Register", kind: ownsKey, run: func(ctx context.Context, c *client.Client, name string, out io.Writer) error {
		r, err := service.Register(ctx, c, service.Instance{Service: name, Address: "127.0.0.1", Port: 1},
			service.TTL(3*time.Second), service.Logger(slog.New(slog.NewTextHandler(out, nil))))
		if err != nil {
			return err
		}
		<-ctx.Done()
		return r.Close(ctx)
	}},
}

// These commands and Go functions end after a limited number of requests. A name that ends with a
// space or a dot stands for all names with this start.
var (
	shortCommands = strings.Split("alarm ,quota ,schema ,apply,auth ,backup ,can,cluster ,compact,cp,mv,del,du,dump,edit,find,get,import ,issuer ,lease grant,"+
		"lease ls,lease revoke,lease ttl,load,lock break,lock ls,log-level,ls,put,role ,service deregister,service disable,service enable,"+
		"service forget,service ls,token ,txn,user ,bench,blame,diff,history,login,purge,queue add,queue ls,queue retry,queue rm,undo,readers,doctor", ",")
	shortFunctions = strings.Fields(`coord.Barrier.Hold coord.Barrier.Release coord.Counter. coord.FromContext coord.Election.Proclaim
		coord.Election.Resign coord.Election.Leader coord.Queue.Add coord.Queue.Len coord.Queue.Jobs coord.Queue.Retry coord.Job. coord.Lease.Close coord.List coord.Break
		coord.Queue.IsEmpty coord.LockInfo.Break coord.Lock.Release config.Update service.Lookup service.List service.Disable service.Enable service.Put
		service.DryRun service.Deregister service.Registration. history.Blame history.Diff history.Pages history.PlanUndo history.Plan.
		history.Reader. history.Follower.Next coord.Queue.JobsAfter coord.Queue.FailedJob coord.Queue.Discard coord.Queue.Remove coord.Queue.AddWithID
		coord.Proxy. coord.ListQueues coord.CloseIdleLeases service.PutWithLease service.DeregisterWithLease service.ReportCrash service.Forget`)
)

func (l *longClient) isStream() bool { return strings.HasPrefix(l.name, "GET ") }

// serve runs the client until ctx ends, or until it fails.
func (l *longClient) serve(ctx context.Context, w *eventWorld, name string, out io.Writer) error {
	switch {
	case l.isStream():
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+w.addrs[0]+l.args, nil)
		if err != nil {
			return err
		}
		r.Header.Set("Authorization", "Bearer "+w.token)
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		_, err = io.Copy(out, resp.Body)
		return errors.Join(errors.New("the stream has ended"), err)
	case l.run != nil:
		c, err := client.New(client.Config{Endpoints: w.addrs[:1], Token: w.token, LearnMembers: true, LoadToken: func() string {
			token, _ := os.ReadFile(w.tokenFile()) // the client ignores an empty token
			return string(token)
		}})
		if err != nil {
			return err
		}
		defer c.Close()
		return l.run(ctx, c, name, out)
	}
	script := filepath.Join(w.dir, name+".sh")
	if err := errors.Join(os.WriteFile(script, []byte("echo $K; exec sleep 600\n"), 0o600),
		os.WriteFile(script+".tmpl", []byte(`{{key "app/k"}}`), 0o600)); err != nil {
		return err
	}
	args := strings.Fields(strings.NewReplacer("NAME", name, "SCRIPT", script, "PORT", w.port).Replace(l.args))
	args = slices.Insert(args, len(strings.Fields(l.name)), "--endpoints", w.addrs[0], "--token-file", w.tokenFile(), "--timeout", "10m")
	var stderr sharedBuffer
	cmd := exec.CommandContext(ctx, "concord", args...)
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = out, io.MultiWriter(out, &stderr), 5*time.Second
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	if cmd.Run() != nil {
		return errors.New(stderr.String())
	}
	return nil
}

// contextFunctions returns the exported functions and methods of a package whose first parameter is
// a context.
func contextFunctions(t *testing.T, pkg string) (names []string) {
	paths, _ := filepath.Glob(filepath.Join("..", "..", pkg, "*.go"))
	for _, path := range slices.DeleteFunc(paths, func(p string) bool { return strings.HasSuffix(p, "_test.go") }) {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, decl := range file.Decls {
			f, ok := decl.(*ast.FuncDecl)
			if !ok || len(f.Type.Params.List) == 0 || fmt.Sprint(f.Type.Params.List[0].Type) != "&{context Context}" {
				continue
			}
			name := f.Name.Name
			if f.Recv != nil {
				var receiver []string
				ast.Inspect(f.Recv.List[0].Type, func(n ast.Node) bool {
					if id, ok := n.(*ast.Ident); ok {
						receiver = append(receiver, id.Name)
					}
					return true
				})
				name = receiver[0] + "." + name
			}
			if f.Name.IsExported() && ast.IsExported(name) {
				names = append(names, pkg+"."+name)
			}
		}
	}
	return names
}

// TestLongClientsAreComplete fails until a new command, Go function or event stream is classified.
func TestLongClientsAreComplete(t *testing.T) {
	t.Parallel()
	var long []string
	for _, l := range longClients {
		long = append(long, l.name)
		if l.run != nil {
			long = append(long, strings.Fields(l.name)...)
		}
	}
	isShort := func(name string, short []string) bool {
		return slices.ContainsFunc(short, func(s string) bool {
			return name == s || strings.ContainsAny(s[len(s)-1:], " .") && strings.HasPrefix(name, s)
		})
	}
	root := cli.NewRootCommand(cmdutil.Streams{})
	for _, name := range clientCommands(root) {
		cmd, _, _ := root.Find(strings.Fields(name))
		for _, flag := range []string{"keep-alive", "watch", "follow"} {
			if cmd.Flags().Set(flag, "true") == nil && !cmdutil.IsLongRunning(cmd) {
				t.Errorf("the command %q does not learn the members with --%s", name, flag)
			}
		}
		if name == "import etcd" { // it needs a second cluster, and has its own tests
			continue
		}
		if tested := slices.Contains(long, name); tested != cmdutil.IsLongRunning(cmd) || !tested && !isShort(name, shortCommands) {
			t.Errorf("add the command %q to shortCommands, or to longClients with the property cmdutil.LongRunning", name)
		}
	}
	var functions []string
	for _, pkg := range []string{"coord", "config", "service", "history"} {
		functions = append(functions, contextFunctions(t, pkg)...)
	}
	for _, name := range functions {
		if !slices.Contains(long, name) && !isShort(name, shortFunctions) {
			t.Errorf("add %s to shortFunctions or to longClients", name)
		}
	}
	description, err := os.ReadFile("../../api/openapi.yaml")
	if err != nil {
		t.Fatal(err)
	}
	path := ""
	for _, m := range regexp.MustCompile(`(?m)^  "?(/v1/[^{"\n:]*)|^ +text/event-stream:`).FindAllStringSubmatch(string(description), -1) {
		if m[1] != "" {
			path = m[1]
		} else if !slices.ContainsFunc(long, func(name string) bool { return strings.HasPrefix(name, "GET "+path) }) {
			t.Errorf("add the event stream %s to longClients", path)
		}
	}
}
