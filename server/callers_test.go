package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// teamCluster has an administrator, and the access token "team" for the prefix in/.
type teamCluster struct {
	*rightsCluster
	admin  *client.Client
	secret string
}

func newTeamCluster(t *testing.T) *teamCluster {
	f := &teamCluster{rightsCluster: newRightsCluster(t)}
	f.admin = f.clientWith(0, f.accessToken(kv.NewAccessToken{Name: "admin", Roles: []string{kv.RootName}}))
	f.must(nil, f.admin.RaiseLevel(t.Context(), 3))
	f.secret = f.accessToken(kv.NewAccessToken{Name: "team", Roles: []string{"inside"}})
	return f
}

func (f *teamCluster) clientWith(member int, token string) *client.Client {
	c, err := client.New(client.Config{Endpoints: []string{f.members[member].base}, Token: token})
	f.must(c, err)
	f.t.Cleanup(func() { _ = c.Close() })
	return c
}

// change changes the token of the team, and waits for all members.
func (f *teamCluster) change(c kv.TokenChange) {
	_, _, err := f.admin.ChangeTokenByName(f.t.Context(), "team", c)
	f.must(nil, err)
	for i := range rightsMembers {
		f.must(f.cluster.Node(i).AuthStatus(f.t.Context()))
	}
}

func (f *teamCluster) usage() kv.CallerUsage {
	r, err := f.admin.Callers(f.t.Context())
	f.must(r, err)
	return r.Callers[slices.IndexFunc(r.Callers, func(c kv.CallerUsage) bool { return c.Name == "token:team" })]
}

// withCookie sends a request of the team's console to the second member.
func (f *teamCluster) withCookie(method, path string) *http.Response {
	ctx, cancel := context.WithTimeout(f.t.Context(), callTimeout)
	f.t.Cleanup(cancel)
	req, _ := http.NewRequestWithContext(ctx, method, f.members[1].base+path, nil)
	req.Header.Set(wire.CookieHeader, "1")
	req.AddCookie(&http.Cookie{Name: "concord-" + f.cluster.Node(1).Status().Cluster.String(), Value: f.secret})
	resp, err := f.members[1].web.Do(req)
	f.must(resp, err)
	f.t.Cleanup(func() { _ = resp.Body.Close() })
	return resp
}

func TestLimitsOfOneToken(t *testing.T) { virtual.Run(t, testLimitsOfOneToken) }

func testLimitsOfOneToken(t *testing.T) {
	f, ctx := newTeamCluster(t), t.Context()
	team := f.clientWith(1, f.secret)
	f.openWatch(f.members[1], f.secret)
	f.openWatch(f.members[2], f.secret)
	f.must(team.Grant(ctx, kv.Grant{TTL: time.Hour}))
	f.change(kv.TokenChange{Watches: new(int64(1)), Leases: new(int64(1))})
	if _, err := team.Grant(ctx, kv.Grant{TTL: time.Hour}); !errors.Is(err, kv.ErrTooManyLeases) {
		t.Errorf("second lease: %v", err)
	}
	for _, err := range team.Watch(ctx, kv.WatchRequest{Key: []byte("in/key")}) {
		if !errors.Is(err, kv.ErrTooManyWatches) {
			t.Fatalf("second watch: %v", err)
		}
	}
	for path, method := range map[string]string{"/v1/watch?prefix=in/": "GET", "/v1/leases?ttl=1h": "POST", "/v1/locks/in/l?ttl=1h": "POST"} {
		if got := f.withCookie(method, path).StatusCode; got != http.StatusTooManyRequests {
			t.Errorf("%s: status %d, want 429", path, got)
		}
	}
	poll.Until(t, "the stream of the rejected watch ends", func() bool { return f.usage().Streams == 2 })
	if u := f.usage(); u.Watches != 2 || u.Leases != 1 || u.Rejected != 5 || u.Requests < 8 || u.Limits.Leases != 1 {
		t.Errorf("usage %+v, want 2 watches, 1 lease and 5 rejections", u)
	}
}

func TestRequestIDsOfGreedyTokens(t *testing.T) { virtual.Run(t, testRequestIDsOfGreedyTokens) }

func testRequestIDsOfGreedyTokens(t *testing.T) {
	f := newTeamCluster(t)
	// The member admits the key before it reads the body, so these requests need no write.
	send := func(token string, key int) int {
		req, _ := http.NewRequestWithContext(t.Context(), "POST", f.members[1].base+"/v1/txn", strings.NewReader("?"))
		req.Header.Set("Authorization", "Bearer "+token)
		req.Header.Set(wire.IdempotencyHeader, strconv.Itoa(key))
		resp, err := f.members[1].web.Do(req)
		f.must(resp, err)
		defer resp.Body.Close()
		_, _ = io.Copy(io.Discard, resp.Body)
		return resp.StatusCode
	}
	newToken := func(name string) string {
		return f.accessToken(kv.NewAccessToken{Name: name, Roles: []string{"inside"}})
	}
	for _, token := range []string{f.secret, newToken("second")} {
		for key := 0; send(token, key) != http.StatusTooManyRequests; key++ {
			if key == 1000 {
				t.Fatal("the member admits more than 1,000 keys of one token")
			}
		}
	}
	if got := send(newToken("modest"), 0); got != http.StatusBadRequest {
		t.Errorf("first request of a third token: status %d, want 400", got)
	}
	if u := f.usage(); u.Rejected != 1 {
		t.Errorf("usage %+v, want one rejection", u)
	}
}

// flood sends concurrent requests until limited reports a rejection.
func (f *teamCluster) flood(name string, limited func() bool) {
	poll.Until(f.t, "the rate of the token rejects a request of "+name, func() bool {
		var rejected atomic.Bool
		var all sync.WaitGroup
		for range 16 {
			all.Go(func() { rejected.CompareAndSwap(false, limited()) })
		}
		all.Wait()
		return rejected.Load()
	})
}

func TestRateOfOneToken(t *testing.T) {
	need.Long(t)
	virtual.Run(t, testRateOfOneToken)
}

func testRateOfOneToken(t *testing.T) {
	f, ctx := newTeamCluster(t), t.Context()
	team, key := f.clientWith(1, f.secret), []byte("in/key")
	lease, err := team.Grant(ctx, kv.Grant{TTL: time.Hour})
	f.must(lease, err)
	wantOK := func(method, path string) {
		if got := f.withCookie(method, path).StatusCode; got != http.StatusOK {
			t.Errorf("%s %s: status %d", method, path, got)
		}
	}
	lock := "/v1/locks/in/l?lease=" + lease.ID.String()
	wantOK("POST", lock)
	f.change(kv.TokenChange{Rate: new(int64(1))})

	start := time.Now()
	for range 12 {
		f.must(kv.Put(ctx, team, "in/key", "x"))
	}
	if took := time.Since(start); took < 2*time.Second {
		t.Errorf("two requests after the burst took only %v", took)
	}

	var idle sync.WaitGroup
	for range 15 { // more than the rate admits or delays
		idle.Go(func() {
			wantOK("PUT", "/v1/leases/"+lease.ID.String())
			wantOK("PUT", lock)
			wantOK("GET", "/v1/watch?prefix=in/")
			_, renewal := team.KeepAlive(ctx, lease.ID)
			_, probe := team.Range(ctx, kv.Range{Key: key, CountOnly: true})
			next, stop := iter.Pull2(team.Watch(ctx, kv.WatchRequest{Key: key, Progress: time.Millisecond}))
			defer stop()
			_, watch, _ := next()
			_, progress, _ := next()
			if err := errors.Join(renewal, probe, watch, progress); err != nil {
				t.Errorf("an idle client at the rate limit: %v", err)
			}
		})
	}
	idle.Wait()

	f.flood("a writer", func() bool {
		_, err := kv.Put(ctx, team, "in/key", "x")
		return errors.Is(err, kv.ErrRateLimited)
	})
	f.flood("the gateway", func() bool {
		_, code := f.request(f.members[1], httpRequest{"POST", "/v3/kv/range", `{"key":"aW4v"}`, f.secret})
		return code == http.StatusTooManyRequests
	})
	f.flood("the console", func() bool { return f.withCookie("GET", "/v1/keys/in/key").StatusCode == http.StatusTooManyRequests })
	f.must(kv.Put(ctx, f.clientWith(1, f.accessToken(kv.NewAccessToken{Name: "other", Roles: []string{"inside"}})), "in/key", "x"))
	f.must(team.Revoke(ctx, lease.ID))
}

func TestSuspendAndResume(t *testing.T) { virtual.Run(t, testSuspendAndResume) }

func testSuspendAndResume(t *testing.T) {
	f := newTeamCluster(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	team := f.clientWith(1, f.secret)
	f.must(kv.Put(ctx, team, "in/key", "before"))
	next, stop := iter.Pull2(team.Watch(ctx, kv.WatchRequest{Key: []byte("in/key")}))
	defer stop()
	next()
	ended, events := f.openWatch(f.members[2], f.secret), f.withCookie("GET", "/v1/watch?prefix=in/")

	f.change(kv.TokenChange{Suspended: new(true)})
	f.must(kv.Put(ctx, f.admin, "in/key", "meanwhile"))
	if got := ended(); !strings.Contains(got, "Unavailable") || !strings.Contains(got, "suspended") {
		t.Errorf("the gRPC stream ends with %q, want a temporary error that names the suspension", got)
	}
	if got, _ := io.ReadAll(events.Body); !strings.Contains(string(got), "TOKEN_SUSPENDED") || strings.Contains(string(got), "meanwhile") {
		t.Errorf("the event stream contains %q, want only the suspension", got)
	}
	id, _ := kv.ParseSecretToken(f.secret)
	for name, store := range map[string]kv.Store{"client": team, "embedded": f.cluster.Node(2)} {
		ctx := kv.WithTokenID(ctx, id)
		_, write := kv.Put(ctx, store, "in/key", "rejected")
		_, read := store.Range(ctx, kv.Range{Key: []byte("in/key")})
		_, renewal := store.KeepAlive(ctx, keyLease)
		for _, err := range []error{write, read, renewal} {
			if !errors.Is(err, kv.ErrTokenSuspended) || errors.Is(err, kv.ErrUnavailable) {
				t.Errorf("%s: %v, want the suspension with a known outcome", name, err)
			}
		}
	}
	if got := f.withCookie("DELETE", "/v1/login").StatusCode; got != http.StatusOK {
		t.Errorf("logout: status %d", got)
	}

	f.change(kv.TokenChange{Suspended: new(false), Rate: new(int64(1))})
	poll.Until(t, "a write succeeds, and uses up the rate before the watch reconnects", func() bool {
		_, err := kv.Put(ctx, team, "in/other", "x")
		return err == nil
	})
	for range 10 { // the rest of the burst
		_, _ = kv.Put(ctx, team, "in/other", "x")
	}
	if b, err, _ := next(); len(b.Events) != 1 || string(b.Events[0].KV.Value) != "meanwhile" {
		t.Errorf("the watch continues with %+v, %v; want the change during the suspension", b, err)
	}
}

func TestCallersWithoutQuorum(t *testing.T) { virtual.Run(t, testCallersWithoutQuorum) }

func testCallersWithoutQuorum(t *testing.T) {
	f := newTeamCluster(t)
	f.cluster.Kill(1)
	f.cluster.Kill(2)
	if r, err := f.admin.Callers(t.Context()); err != nil || len(r.Missing) != 2 || len(r.Callers) == 0 {
		t.Errorf("report %+v, %v; want callers and two missing members", r, err)
	}
}

func TestUserWithNameOfToken(t *testing.T) { virtual.Run(t, testUserWithNameOfToken) }

func testUserWithNameOfToken(t *testing.T) {
	f, ctx := newTeamCluster(t), t.Context()
	f.change(kv.TokenChange{Leases: new(int64(1))})
	f.must(nil, f.admin.SetLeaseRules(ctx, kv.LeaseRules{Protect: true}))
	f.must(f.admin.AddUser(ctx, kv.NewUser{Name: "token:team", Password: "password"}))
	user, err := client.New(client.Config{Endpoints: []string{f.members[1].base}, User: "token:team", Password: "password"})
	f.must(user, err)
	defer user.Close()
	own, err := user.Grant(ctx, kv.Grant{TTL: time.Hour})
	f.must(own, err)
	if u := f.usage(); u.Requests != 0 || u.Leases != 0 {
		t.Errorf("usage of the unused token: %+v", u)
	}
	other, err := f.clientWith(1, f.secret).Grant(ctx, kv.Grant{TTL: time.Hour})
	f.must(other, err)
	if _, err := user.Revoke(ctx, other.ID); !errors.Is(err, kv.ErrPermissionDenied) {
		t.Errorf("the user revokes the lease of the token: %v", err)
	}
	f.must(user.Revoke(ctx, own.ID))
}

func TestReportKeepsThePermittedPrefixes(t *testing.T) {
	virtual.Run(t, testReportKeepsThePermittedPrefixes)
}

func testReportKeepsThePermittedPrefixes(t *testing.T) {
	f := newTeamCluster(t)
	team, r := f.clientWith(1, f.secret), kv.ConfigReader{ID: "a", Name: "web", Prefixes: []string{"out/"}}
	if err := team.ReportReader(t.Context(), r); !errors.Is(err, kv.ErrPermissionDenied) {
		t.Errorf("a report on other keys: %v, want a denial", err)
	}
	r.Prefixes = append(r.Prefixes, "in/")
	f.must(nil, team.ReportReader(t.Context(), r))
	if all, err := f.admin.Readers(t.Context(), ""); len(all) != 1 || !slices.Equal(all[0].Prefixes, []string{"in/"}) {
		t.Errorf("readers: %+v, %v; want one of in/", all, err)
	}
}

// refusals returns the prefixes of the refused reports that affect a prefix.
func (f *teamCluster) refusals(prefix string) (prefixes []string) {
	all, err := f.admin.Readers(f.t.Context(), prefix)
	f.must(all, err)
	for _, r := range all {
		if strings.HasPrefix(r.ID, wiring.RefusalID) {
			prefixes = append(prefixes, r.Prefixes...)
		}
	}
	return prefixes
}

func TestRefusedReportsAreListed(t *testing.T) { virtual.Run(t, testRefusedReportsAreListed) }

func testRefusedReportsAreListed(t *testing.T) {
	f := newTeamCluster(t)
	team := f.clientWith(1, f.secret)
	report := func(id, prefix string) error {
		large := kv.ConfigReader{ID: id, Name: "web", Prefixes: []string{prefix}, Reason: strings.Repeat("x", 16<<10)}
		return team.ReportReader(t.Context(), large)
	}
	for i := range 70 {
		if err := report(fmt.Sprint(i), fmt.Sprintf("in/%02d/", i)); kv.CodeOf(err) != kv.InvalidArgument {
			t.Fatalf("a large report: got %v, want a refusal", err)
		}
		if got := f.refusals("in/other/"); i == 0 && len(got) > 0 {
			t.Errorf("a refusal affects another prefix: %q", got)
		}
	}
	got := f.refusals("")
	if len(got) != 65 || !slices.Contains(got, "in/00/") || !slices.Contains(got, "in/") {
		t.Errorf("got the refusals %q, want 64 exact ones and one for in/", got)
	}
	if got := f.refusals("out/"); len(got) > 0 {
		t.Errorf("a refusal affects keys that its caller may not read: %q", got)
	}
	time.Sleep(25 * time.Second)
	if got := f.refusals(""); len(got) > 0 {
		t.Errorf("the refusals %q have not expired", got)
	}
}

func TestRefusalOfManyKeysIsSmall(t *testing.T) { virtual.Run(t, testRefusalOfManyKeysIsSmall) }

func testRefusalOfManyKeysIsSmall(t *testing.T) {
	f := newTeamCluster(t)
	large := kv.ConfigReader{ID: "a", Name: "web"}
	for i := range 200 {
		large.Keys = append(large.Keys, fmt.Sprintf("in/%0100d", i))
	}
	if err := f.clientWith(1, f.secret).ReportReader(t.Context(), large); kv.CodeOf(err) != kv.InvalidArgument {
		t.Fatalf("a large report: got %v, want a refusal", err)
	}
	if got := f.refusals(""); !slices.Equal(got, []string{"in/"}) {
		t.Errorf("got refusals for the prefixes %q, want one for in/", got)
	}
}

func TestRefusalStaysInsideARange(t *testing.T) { virtual.Run(t, testRefusalStaysInsideARange) }

func testRefusalStaysInsideARange(t *testing.T) {
	f := newTeamCluster(t)
	permitted := []kv.Permission{
		{Key: []byte("teams/a"), End: []byte("teams/c")},
		{Access: kv.WriteAccess, Key: []byte("teams/w/"), End: kv.Prefix([]byte("teams/w/"))},
	}
	secret := f.accessToken(kv.NewAccessToken{Name: "range", Permissions: permitted})
	large := kv.ConfigReader{ID: "a", Name: "web"}
	for i := range 200 {
		large.Keys = append(large.Keys, fmt.Sprintf("teams/b/%0100d", i))
	}
	if err := f.clientWith(1, secret).ReportReader(t.Context(), large); kv.CodeOf(err) != kv.InvalidArgument {
		t.Fatalf("a large report: got %v, want a refusal", err)
	}
	for prefix, isAffected := range map[string]bool{"teams/": true, "teams/b/": true, "teams/c/": false, "teams/w/": false, "in/": false} {
		if got := f.refusals(prefix); slices.Contains(got, prefix) != isAffected {
			t.Errorf("got the refusals %q for %s, want one: %t", got, prefix, isAffected)
		}
	}
}

func TestReportsAboveTheRateAreListed(t *testing.T) {
	virtual.Run(t, testReportsAboveTheRateAreListed)
}

func testReportsAboveTheRateAreListed(t *testing.T) {
	f := newTeamCluster(t)
	f.change(kv.TokenChange{Rate: new(int64(1))})
	before := f.cluster.Node(1).Status().Applied
	const programs = 200
	var rejected atomic.Int64
	var fleet sync.WaitGroup
	for i := range programs {
		time.Sleep(time.Millisecond) // the listener has a short queue
		fleet.Go(func() {
			target := fmt.Sprintf("%s/v1/readers?id=%d", f.members[1].base, i)
			body := strings.NewReader(fmt.Sprintf(`{"name":"web","prefixes":["in/%d/"]}`, i))
			req, _ := http.NewRequestWithContext(t.Context(), http.MethodPut, target, body)
			req.Header.Set("Authorization", "Bearer "+f.secret)
			resp, err := f.members[1].web.Do(req)
			if err != nil {
				t.Error(err)
				return
			}
			defer resp.Body.Close()
			if resp.StatusCode == http.StatusTooManyRequests {
				rejected.Add(1)
			}
		})
	}
	fleet.Wait()
	if got := f.refusals(""); !slices.Equal(got, []string{"in/"}) {
		t.Errorf("got the refusals %q after %d rejections, want one for in/", got, rejected.Load())
	}
	if entries := f.cluster.Node(1).Status().Applied - before; entries > programs/4 {
		t.Errorf("%d reports, of which %d were rejected, have caused %d log entries", programs, rejected.Load(), entries)
	}
	time.Sleep(25 * time.Second)
	if got := f.refusals(""); len(got) > 0 {
		t.Errorf("the refusals %q have not expired", got)
	}
}
