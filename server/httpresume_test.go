package server_test

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// copiedKey is a key in the copy of a client.
type copiedKey struct {
	key, value               string
	created, modified, lease uint64
}

// digestOf computes the parameter "digest" as api/openapi.yaml defines it.
func digestOf(keys ...copiedKey) string {
	var hashes []byte
	for _, k := range keys {
		numbers, _ := binary.Append(nil, binary.BigEndian, []uint64{uint64(len(k.key)), k.created, k.modified, k.lease}) // never fails
		hash := sha256.Sum256(append(numbers, k.key+k.value...))
		hashes = append(hashes, hash[:]...)
	}
	return fmt.Sprintf("%x", sha256.Sum256(hashes))
}

func TestWatchComparesDigest(t *testing.T) { virtual.Run(t, testWatchComparesDigest) }

func testWatchComparesDigest(t *testing.T) {
	c, m := startHTTP(t, 1)
	b, cluster := m[0], c.Node(0).Status().Cluster
	b.grant(1, "")
	b.expect("PUT /v1/keys/app/a", "", "1", 201, `"revision":2`)
	b.expect("PUT /v1/keys/app/b?lease=1", "", "2", 201, `"revision":3`)
	b.expect("PUT /v1/keys/app/a", "", "3", 200, `"revision":4`)
	b.expect("PUT /v1/keys/other", "", "", 201, `"revision":5`)
	b.expect("PUT /v1/keys/other", "", "", 200, `"revision":6`)
	leased := copiedKey{key: "app/b", value: "2", created: 3, modified: 3, lease: 1}
	old := digestOf(copiedKey{key: "app/a", value: "1", created: 2, modified: 2}, leased)
	rolledBack := digestOf(copiedKey{key: "app/a", value: "other", created: 2, modified: 2}, leased)
	current := digestOf(copiedKey{key: "app/a", value: "3", created: 2, modified: 4}, leased)
	const reset, missed, nothing = `{"reset":true,`, `{"events":[{"type":"put","key":"app/a","value":"3"`, ""
	expect := func(revision int, cluster kv.ClusterID, digest, want string) {
		t.Helper()
		target := fmt.Sprintf("/v1/watch?prefix=app/&initial&after=%d@%s&digest=%s", revision, cluster, digest)
		stream, got := b.openLines(target), ""
		for began := time.Now(); got == "" && time.Since(began) < time.Second; { // until the first heartbeat
			if data, ok := strings.CutPrefix(stream.await(""), "data: "); ok {
				got = data
			}
		}
		if !strings.HasPrefix(got, want) || want == nothing && got != nothing {
			t.Errorf("%s: got the event %q, want %q", target, got, want)
		}
	}
	expect(3, cluster, old, missed)
	expect(3, cluster, rolledBack, reset)
	expect(3, cluster, digestOf(leased), reset)
	expect(4, cluster, current, nothing)
	expect(4, cluster+1, current, reset)
	expect(99, cluster, current, reset)
	if _, err := c.Node(0).Compact(t.Context(), 6); err != nil {
		t.Fatal(err)
	}
	expect(3, cluster, old, reset)
	expect(4, cluster, current, nothing)
	b.expect("GET /v1/watch?digest="+current, "", "", 400, "add initial")
	b.expect("GET /v1/watch?initial&keys-only&digest="+current, "", "", 400, "cannot be combined")
	b.expect("GET /v1/watch?initial&digest=12", "", "", 400, "64 hexadecimal digits")
}

// TestQuietWatchResumes checks that heartbeats keep the position of a watch ahead of compactions.
func TestQuietWatchResumes(t *testing.T) {
	for _, query := range []string{"key=a", "key=a&key=b", "key=a&keys-only&interval=2s"} {
		virtual.Subtest(t, query, func(t *testing.T) {
			c, m := startHTTP(t, 1)
			stream := m[0].openLines("/v1/watch?heartbeat=1s&" + query)
			m[0].expect("PUT /v1/keys/other", "", "", 201, `"revision":2`)
			m[0].expect("PUT /v1/keys/other", "", "", 200, `"revision":3`)
			position := strings.Fields(stream.await("id: 3@"))[1]
			if _, err := c.Node(0).Compact(t.Context(), 3); err != nil {
				t.Fatal(err)
			}
			m[0].expect("PUT /v1/keys/a", "", "", 201, "")
			m[0].openLines("/v1/watch?after=" + position + "&" + query).await(`"key":"a"`)
		})
	}
}

// TestHeartbeatSkipsNoChange checks that a heartbeat within an interval does not acknowledge the
// changes that wait for the end of this interval.
func TestHeartbeatSkipsNoChange(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		_, m := startHTTP(t, 1)
		stream := m[0].openLines("/v1/watch?keys-only&interval=5s&heartbeat=1s")
		m[0].expect("PUT /v1/keys/a", "", "", 201, `"revision":2`)
		stream.await(`"key":"a"`)
		m[0].expect("PUT /v1/keys/b", "", "", 201, `"revision":3`)
		for range 3 {
			if line := stream.await("id: "); !strings.HasPrefix(line, "id: 2@") {
				t.Fatalf("got %q, want a heartbeat with the revision 2", line)
			}
		}
		stream.await("id: 3@")
		if line := stream.await(""); !strings.Contains(line, `"key":"b"`) {
			t.Errorf("got %q after the revision 3, want the key b", line)
		}
	})
}

func TestServiceDifferences(t *testing.T) { virtual.Run(t, testServiceDifferences) }

func testServiceDifferences(t *testing.T) {
	_, m := startHTTP(t, 3)
	const target = "/v1/services/web?watch&differences&tag=v2"
	register := func(id, tag string) {
		m[0].expect("PUT /v1/services/web/"+id+"?ttl=1h", "", `{"address":"10.0.0.1","port":80,"tags":["`+tag+`"]}`, 200, "")
	}
	expect := func(stream lineStream, want string) (digest string) {
		t.Helper()
		var e struct {
			Reset     bool
			Instances []service.Instance
			Removed   []string
			Digest    string
		}
		if err := json.Unmarshal([]byte(strings.TrimPrefix(stream.await("data: "), "data: ")), &e); err != nil {
			t.Fatal(err)
		}
		var ids []string
		for _, in := range e.Instances {
			ids = append(ids, in.ID)
		}
		if got := fmt.Sprint(e.Reset, ids, e.Removed); got != want {
			t.Errorf("got reset, instances and removed as %s, want %s", got, want)
		}
		return e.Digest
	}
	stream := m[0].openLines(target)
	expect(stream, "true [] []")
	register("b", "v2")
	outdated := expect(stream, "false [b] []")
	register("c", "v1")
	register("a", "v2")
	current := expect(stream, "false [a] []")
	expect(m[1].openLines(target+"&digest="+outdated), "true [a b] []")
	resumed := m[2].openLines(target + "&digest=" + current)
	expect(resumed, "false [] []")
	register("b", "v1")
	expect(stream, "false [] [b]")
	expect(resumed, "false [] [b]")
	m[0].expect("GET /v1/services/web?differences", "", "", 400, "add watch")
	m[0].expect("GET /v1/services/web?watch&differences&all", "", "", 400, "remove all")
	m[0].expect("GET /v1/services/web?watch&differences&format=text", "", "", 400, "remove all and format")
	m[0].expect("GET /v1/services/web?watch&digest="+current, "", "", 400, "add differences")
}
