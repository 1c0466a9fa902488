package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/cli"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/loopback"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

// The values that clients must show: at the start, after an event, and at the end. A service needs
// an address.
const firstValue, nextValue, lastValue = "10.0.0.1", "10.0.0.2", "10.0.0.3"

type sharedBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *sharedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *sharedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// eventWorld is a cluster whose clients know only addrs[0].
type eventWorld struct {
	t          *testing.T
	dir, token string
	port       string               // accepts connections, as the program of a service does
	three      *concordtest.Cluster // nil for a single member
	node       *concord.Node        // a member that runs at the end of each event
	addrs      []string
	stop       []func()
}

func (w *eventWorld) must(_ any, err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// advertising is a member whose member list contains the addresses of the test's servers.
type advertising struct {
	*concord.Node
	addrs map[kv.MemberID]string
}

func (a *advertising) Members(ctx context.Context) ([]kv.Member, error) {
	all, err := a.Node.Members(ctx)
	for i := range all {
		all[i].ClientAddrs = []string{a.addrs[all[i].ID]}
	}
	return all, err
}

// listen serves the members, each at its previous address if it has one.
func (w *eventWorld) listen(nodes ...*concord.Node) {
	addrs, listeners := map[kv.MemberID]string{}, []net.Listener{}
	for i, node := range nodes {
		if i == len(w.addrs) {
			w.addrs = append(w.addrs, loopback.For(w.t))
		}
		// A child process of a parallel test has a copy of the previous listener until it executes
		// its program.
		poll.Until(w.t, "a listener at "+w.addrs[i], func() bool {
			l, err := net.Listen("tcp", w.addrs[i])
			if err == nil {
				listeners = append(listeners, l)
			}
			return err == nil
		})
		addrs[node.Status().Member] = w.addrs[i]
	}
	w.stop = nil
	for i, node := range nodes {
		s, err := server.New(node, &advertising{node, addrs}, server.Config{Listeners: listeners[i : i+1], Drain: time.Millisecond})
		w.must(nil, err)
		ctx, cancel := context.WithCancel(context.Background())
		var running sync.WaitGroup
		running.Go(func() { _ = s.Run(ctx) }) // the server of a killed member returns an error
		w.stop = append(w.stop, func() { cancel(); running.Wait() })
		w.t.Cleanup(w.stop[i])
	}
}

// open replaces the single member with the one in a directory. It does not serve clients yet.
func (w *eventWorld) open(dir string) {
	for _, stop := range w.stop {
		stop()
	}
	if w.node != nil {
		w.must(nil, w.node.Close())
	}
	node, err := concord.Open(w.t.Context(), filepath.Join(w.dir, dir), concord.Name("n1"))
	w.must(nil, err)
	w.t.Cleanup(func() { _ = node.Close() })
	w.must(nil, node.Ready(w.t.Context()))
	w.node = node
}

func (w *eventWorld) command(args ...string) {
	var out sharedBuffer
	if cli.Run(w.t.Context(), args, cmdutil.Streams{In: strings.NewReader(""), Out: &out, Err: &out}) != 0 {
		w.t.Fatalf("%s: %s", args, out.String())
	}
}

// write stores a value in all places that the clients show.
func (w *eventWorld) write(value string) {
	ctx := w.t.Context()
	w.must(kv.Put(kv.WithAuthor(ctx, kv.Author{Message: value}), w.node, "app/k", value)) // the audit shows no values
	_, _ = w.node.Grant(ctx, kv.Grant{ID: 1, TTL: time.Hour})                             // it can exist; the put fails otherwise
	w.must(kv.Put(ctx, w.node, "leader/1", value, kv.WithLease(1)))
	w.must(coord.NewQueue(w.node, "jobs").Add(ctx, []byte(value)))
	w.must(service.Put(ctx, w.node, service.Instance{Service: "web", ID: "a", Address: value, Port: 80}, time.Hour))
	w.must(coord.NewQueue(w.node, "queue").Add(ctx, []byte(value)))
	if value == lastValue {
		w.must(kv.Delete(ctx, w.node, "barrier"))
	} else {
		w.must(kv.Put(ctx, w.node, "barrier", ""))
	}
}

func (w *eventWorld) enableHistory() {
	w.until("history is enabled", func() bool {
		return w.node.Capabilities().History.ChangeHistory(w.t.Context(), kv.HistoryChange{Enabled: new(true)}) == nil
	})
}

func (w *eventWorld) addRevisions(n int) {
	for range n {
		w.must(kv.Put(w.t.Context(), w.node, "other", ""))
	}
}

// clusterEvent is an event in the life of a cluster. happen also writes nextValue.
type clusterEvent struct {
	three bool
	// harmless is true if no command and no Go function may end. Otherwise, they may end with an
	// error.
	harmless bool
	// shutOut is true if the clients can neither read nor write afterwards.
	shutOut bool
	happen  func(w *eventWorld)
}

var clusterEvents = map[string]clusterEvent{
	"no leader": {three: true, harmless: true, happen: func(w *eventWorld) {
		w.three.Partition([]int{0}, []int{1}, []int{2})
		w.until("the leader is lost", func() bool { return w.three.Node(0).Status().Leader == 0 })
		w.three.Heal()
		w.three.WaitReady()
		w.write(nextValue)
	}},
	"killed member": {three: true, harmless: true, happen: func(w *eventWorld) {
		w.three.Kill(0)
		w.stop[0]()
		w.three.WaitReady(1, 2)
		w.write(nextValue)
	}},
	"restore": {happen: func(w *eventWorld) {
		w.command("backup", "restore", filepath.Join(w.dir, "backup"), "--name", "n1", "--data-dir", filepath.Join(w.dir, "restored"))
		w.open("restored")
		w.write(nextValue)
		w.listen(w.node)
	}},
	"created again": {happen: func(w *eventWorld) {
		w.open("new")
		w.enableHistory()
		w.write(nextValue)
		w.listen(w.node)
	}},
	"old copy with higher revisions": {happen: func(w *eventWorld) {
		old := w.node.Status().Revision
		w.open("copy")
		w.write(nextValue)
		w.addRevisions(int(old) + 10)
		w.listen(w.node)
	}},
	"store is full": {happen: func(w *eventWorld) {
		alarm := kv.Alarm{Member: w.node.Status().Member, Type: kv.AlarmNoSpace}
		alarms := kv.CapabilitiesOf(w.node, w.node).Alarms
		w.must(alarms.SetAlarm(w.t.Context(), alarm, true))
		w.must(kv.Delete(w.t.Context(), w.node, "other"))
		w.must(alarms.SetAlarm(w.t.Context(), alarm, false))
		w.write(nextValue)
	}},
	"invalid token": {shutOut: true, happen: func(w *eventWorld) {
		id, err := kv.ParseSecretToken(w.token)
		w.must(nil, err)
		w.must(w.node.RevokeAccessToken(w.t.Context(), id))
		w.write(nextValue)
	}},
	"replaced token": {harmless: true, happen: func(w *eventWorld) {
		id, err := kv.ParseSecretToken(w.token)
		w.must(nil, err)
		w.must(nil, os.WriteFile(w.tokenFile(), []byte(createToken(w.t, w.node, time.Hour, "root", 0, "")), 0o600))
		w.must(w.node.RevokeAccessToken(w.t.Context(), id))
		w.write(nextValue)
	}},
	"changed role": {harmless: true, happen: func(w *eventWorld) {
		w.must(w.node.AddRole(w.t.Context(), "other"))
		w.write(nextValue)
	}},
	"own keys deleted": {happen: func(w *eventWorld) {
		for _, k := range w.keys() {
			if strings.Contains(string(k.Key), "client") {
				w.must(kv.Delete(w.t.Context(), w.node, k.Key))
			}
		}
		w.write(nextValue)
	}},
}

func (w *eventWorld) tokenFile() string { return filepath.Join(w.dir, "token") }

func (w *eventWorld) keys() []kv.KeyValue {
	res, _ := w.node.Range(w.t.Context(), kv.Range{Key: []byte{0}, End: []byte{0}, KeysOnly: true}) // the caller tries again
	return res.KVs
}

// until reports an error unless ok returns true within a minute.
func (w *eventWorld) until(what string, ok func() bool) {
	for end := time.Now().Add(time.Minute); !ok(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			w.t.Errorf("timeout: %s", what)
			return
		}
	}
}

func newEventWorld(t *testing.T, three bool) *eventWorld {
	w, ctx := &eventWorld{t: t, dir: t.TempDir()}, t.Context()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	w.must(nil, err)
	t.Cleanup(func() { _ = l.Close() })
	_, w.port, _ = net.SplitHostPort(l.Addr().String())
	if three {
		w.three = concordtest.Start(t, 3)
		w.three.WaitReady()
		w.node = w.three.Node(2)
	} else {
		w.open("data")
	}
	w.enableHistory()
	w.must(w.node.AddUser(ctx, kv.NewUser{Name: "root", NoPassword: true}))
	w.must(w.node.AddRole(ctx, "root"))
	w.must(w.node.GrantRole(ctx, "root", "root"))
	w.must(w.node.EnableAuth(ctx))
	w.token = createToken(t, w.node, time.Hour, "root", 0, "")
	w.must(nil, os.WriteFile(w.tokenFile(), []byte(w.token), 0o600))
	if three {
		w.listen(w.three.Node(0), w.three.Node(1), w.node)
	} else {
		w.must(nil, w.node.Close())
		w.must(nil, os.CopyFS(filepath.Join(w.dir, "copy"), os.DirFS(filepath.Join(w.dir, "data"))))
		w.node = nil
		w.open("data")
		w.listen(w.node)
		w.command("backup", "create", filepath.Join(w.dir, "backup"), "--endpoints", w.addrs[0], "--token", w.token, "--timeout", "1m")
	}
	w.addRevisions(10)
	w.write(firstValue)
	w.must(w.node.Grant(ctx, kv.Grant{ID: 0x77, TTL: 12 * time.Second}))
	return w
}

// runningClient is a started [longClient]. err is valid after done is closed.
type runningClient struct {
	longClient
	key  string
	out  sharedBuffer
	done chan struct{}
	err  error
}

func (r *runningClient) ended() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// startWasLost reports whether a registration has failed at its start, which it does not repeat. On
// a busy machine, a client closes a connection without responses.
func (r *runningClient) startWasLost() bool {
	registers := r.name == "service register" || r.name == "service.Register"
	return registers && r.err != nil && strings.Contains(r.err.Error(), "connection lost")
}

// await waits until each client has ended, or works with the current data. value is the last one
// that was written.
func (w *eventWorld) await(clients []*runningClient, value string) {
	var waits sync.WaitGroup
	for _, r := range clients {
		printed := len(r.out.String())
		waits.Go(func() {
			w.until(fmt.Sprintf("%s %s continues without the state %s", r.name, r.args, value), func() bool {
				switch {
				case r.ended(), r.kind == showsChanges && value == nextValue, r.kind == awaitsLast && value != lastValue:
					return true
				case strings.Contains(r.out.String(), kv.ErrInvalidAuthToken.Message): // it warns, and keeps its program or file
					return true
				case r.kind == showsStatus:
					return len(r.out.String()) > printed || value == lastValue
				case r.kind == ownsKey:
					return slices.ContainsFunc(w.keys(), func(k kv.KeyValue) bool { return strings.Contains(string(k.Key), r.key+"/") }) ||
						strings.Contains(r.out.String(), "another client has deregistered")
				}
				return strings.Contains(r.out.String(), value)
			})
		})
	}
	waits.Wait()
}

// TestClusterEvents runs all long-running clients through each event. Afterwards, each client must
// either work with the current data or have reported an error.
func TestClusterEvents(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for name, event := range clusterEvents {
		t.Run(name, func(t *testing.T) {
			w := newEventWorld(t, event.three)
			ctx, cancel := context.WithCancel(t.Context())
			var running sync.WaitGroup
			defer running.Wait()
			defer cancel()
			var clients []*runningClient
			var happened atomic.Bool
			for i, l := range longClients {
				r := &runningClient{longClient: l, key: fmt.Sprint("client", i), done: make(chan struct{})}
				clients = append(clients, r)
				running.Go(func() {
					defer close(r.done)
					r.err = r.serve(ctx, w, r.key, &r.out)
					for r.startWasLost() && !happened.Load() && ctx.Err() == nil {
						r.err = r.serve(ctx, w, r.key, &r.out)
					}
				})
			}
			w.await(clients, firstValue)
			if t.Failed() {
				return
			}
			w.await(clients, firstValue) // waits for one more status, so that all clients have started their watches
			if event.three {             // a whole interval between two statuses, in which the last client learns the other members
				w.await(clients, firstValue)
			}
			for _, r := range clients {
				if r.ended() {
					t.Fatalf("%s %s has ended before the event: %v", r.name, r.args, r.err)
				}
			}
			happened.Store(true)
			event.happen(w)
			w.await(clients, nextValue)
			w.write(lastValue)
			w.await(clients, lastValue)
			for _, r := range clients {
				succeeded := r.ended() && r.err == nil && strings.Contains(r.out.String(), lastValue)
				switch {
				case event.shutOut && strings.Contains(r.out.String(), lastValue):
					t.Errorf("%s %s has received data with an invalid token", r.name, r.args)
				case event.harmless && !r.isStream() && strings.Contains(r.out.String(), kv.ErrInvalidAuthToken.Message):
					t.Errorf("%s %s has used an invalid token: %s", r.name, r.args, r.out.String())
				case !r.ended() || succeeded:
				case r.err == nil || r.err.Error() == "":
					t.Errorf("%s %s has ended without a message", r.name, r.args)
				case event.harmless && !r.isStream():
					t.Errorf("%s %s has ended: %v", r.name, r.args, r.err)
				}
			}
		})
	}
}
