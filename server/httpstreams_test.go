package server_test

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// events opens a stream. The result reads up to the next line that contains a text, and returns
// this line.
func (b *browser) events(target, token string) (await func(part string) string) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.t.Context(), time.Minute)
	b.t.Cleanup(cancel)
	r, _ := http.NewRequestWithContext(ctx, http.MethodGet, b.base+target, nil) // the URL is valid
	if token != "" {
		r.Header.Set("Authorization", token)
	}
	resp, err := b.web.Do(r)
	if err != nil {
		b.t.Fatal(err)
	}
	b.t.Cleanup(func() { _ = resp.Body.Close() })
	lines := bufio.NewScanner(resp.Body)
	return func(part string) string {
		b.t.Helper()
		var skipped []string
		for lines.Scan() {
			if strings.Contains(lines.Text(), part) {
				return lines.Text()
			}
			skipped = append(skipped, lines.Text())
		}
		b.t.Errorf("%s: got %q and %v, want %s", target, skipped, lines.Err(), part)
		return ""
	}
}

func TestPositionNamesItsCluster(t *testing.T) {
	t.Parallel()
	c, m := startHTTP(t, 1)
	b, own := m[0], c.Node(0).Status().Cluster
	b.expect("PUT /v1/keys/a", "", "", 201, "")
	b.expect("PUT /v1/keys/b", "", "", 201, "")
	for _, after := range []string{"2", "2@" + own.String()} {
		await := b.events("/v1/watch?initial&after="+after, "")
		await("id: 3@" + own.String())
		await(`data: {"events":[{"type":"put","key":"b"`)
	}
	other := "2@" + (own + 1).String()
	b.events("/v1/watch?initial&after="+other, "")(`data: {"reset":true,"events":[{"type":"put","key":"a"`)
	b.expect("GET /v1/watch", "Last-Event-ID: "+other, "", 409, "OTHER_CLUSTER")
}

func TestStreamsOfIsolatedMember(t *testing.T) {
	need.Long(t)
	virtual.Run(t, testStreamsOfIsolatedMember)
}

func testStreamsOfIsolatedMember(t *testing.T) {
	c, m := startHTTP(t, 3)
	var streams []func(string) string
	for _, target := range []string{
		"/v1/watch?initial", "/v1/locks/l?watch", "/v1/services?watch", "/v1/services/web?watch", "/v1/services/web?watch&differences",
	} {
		streams = append(streams, m[0].events(target+"&heartbeat=100ms", ""))
	}
	for _, await := range streams {
		for range 24 { // with the default interval, the stream would time out
			await("")
		}
	}
	c.Partition([]int{0}, []int{1, 2})
	for _, await := range streams {
		await("event: failed")
		await(`"NO_LEADER","outcome":"none"`)
	}
}

func TestWaitingKeepsLoginTokens(t *testing.T) {
	need.Long(t)
	virtual.Run(t, testWaitingKeepsLoginTokens)
}

func testWaitingKeepsLoginTokens(t *testing.T) {
	node, root, _ := startWithUsers(t)
	root.expect("POST /v1/login", withCookie, `{"user":"root","password":"pw-root"}`, 200, "")
	root.grant(4, withCookie)
	const ttl = 8 * time.Second
	addrs, _ := start(t, node, node, server.Config{Auth: server.AuthConfig{TTL: ttl}})
	b := newBrowser(t, addrs[0].String())
	login := func() string {
		var out struct{ Token string }
		_ = json.NewDecoder(b.expect("POST /v3/auth/authenticate", "", `{"name":"root","password":"pw-root"}`, 200, "token").Body).Decode(&out)
		return out.Token
	}
	for _, name := range []string{"a", "b", "c"} {
		root.expect("POST /v1/locks/"+name+"?lease=1", withCookie, "", 200, "")
	}
	var waiters sync.WaitGroup
	defer waiters.Wait()
	for request, body := range map[string]string{
		"POST /v1/locks/a?wait=1m": "", "POST /v1/locks/b?wait=1m&lease=2": "", "POST /v1/queue-claims/q?wait=1m&lease=3": "",
		"POST /v3/lock/lock": `{"name":"Yw==","lease":4}`,
	} {
		token := login()
		waiters.Go(func() { b.expect(request, "Authorization: "+token, body, 200, `"key"`) })
	}
	holders, instances := b.events("/v1/locks/b?watch", login()), b.events("/v1/services/web?watch", login())
	root.expect("PUT /v1/keys/clock?ttl="+(ttl+time.Second).String(), withCookie, "", 201, "")
	poll.Until(t, "the end of the TTL in cluster time", func() bool {
		_, err := kv.Get(t.Context(), node, "clock", kv.Strong)
		return errors.Is(err, kv.ErrKeyNotFound)
	})
	root.expect("DELETE /v1/leases/1", withCookie, "", 200, "")
	root.expect("POST /v1/queues/q", withCookie, `{"data":""}`, 200, "")
	root.expect("PUT /v1/services/web", withCookie, `{"address":"10.0.0.1","port":80}`, 200, "")
	holders(`"b/2"`)
	instances("10.0.0.1")
}
