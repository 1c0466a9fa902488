package keysapi_test

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
)

// eventStream reads server-sent events as a browser does.
type eventStream struct {
	io.Closer
	lines  *bufio.Scanner
	lastID string
}

// event is the content of an event.
type event struct {
	Reset, More bool
	Revision    int64
	Omitted     int64
	Events      []struct {
		Type, Change, Key, Value string
		Prev                     *struct{ Value string }
	}
}

// String returns the changes, as in "put a=1 delete b".
func (e *event) String() string {
	var out []string
	for _, c := range e.Events {
		text := strings.TrimSpace(c.Change+" "+c.Type) + " " + c.Key
		if c.Type == "put" {
			text += "=" + c.Value
		}
		if c.Prev != nil {
			text += " (" + c.Prev.Value + ")"
		}
		out = append(out, text)
	}
	return strings.Join(out, " ")
}

func (m *member) position(revision string) string {
	return revision + "@" + m.node.Status().Cluster.String()
}

func (m *member) watch(query, lastID string) *eventStream {
	m.t.Helper()
	resp := m.send("GET /v1/watch"+query, "Last-Event-ID: "+lastID, "")
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(resp.Body)
		m.t.Fatalf("%s: %s %s", query, resp.Status, text)
	}
	lines := bufio.NewScanner(resp.Body)
	lines.Buffer(nil, 64<<20)
	return &eventStream{resp.Body, lines, lastID}
}

// next returns the next event with data. It returns an error at the end of the stream.
func (s *eventStream) next() (e event, err error) {
	id, data := "", ""
	for s.lines.Scan() {
		line := s.lines.Text()
		switch name, value, _ := strings.Cut(line, ": "); {
		case name == "id":
			id = value
		case name == "data":
			data += value + "\n"
		case line == "":
			if id != "" {
				s.lastID = id
			}
			if data != "" {
				return e, json.Unmarshal([]byte(data), &e)
			}
		}
	}
	return e, io.EOF
}

// expect reads events and compares their changes.
func (s *eventStream) expect(t *testing.T, want ...string) {
	t.Helper()
	for _, w := range want {
		if e, err := s.next(); err != nil || e.String() != w {
			t.Fatalf("got %q (%v), want %q", e.String(), err, w)
		}
	}
}

// TestWatch checks the changes of several ranges, of filters and of the initial state.
func TestWatch(t *testing.T) {
	m := start(t)
	m.fill("a/1", "a/2", "b", "c")
	ranges := m.watch("?prefix=a/&key=b&key=b0&prev", "")
	filtered := m.watch("?where=size%3E1&changed", "")
	initial := m.watch("?prefix=a/&key=c&initial", "")
	for _, s := range []*eventStream{ranges, filtered, initial} {
		defer s.Close()
	}
	initial.expect(t, "put a/1=v put a/2=v", "put c=v")
	m.run([]call{
		{"PUT /v1/keys/a/1", "", `{"size":2}`, 200, `{"revision":3}` + "\n", ""},
		{"PUT /v1/keys/a/1", "", `{"size":2}`, 200, `{"revision":4}` + "\n", ""},
		{"POST /v1/txn", "", `{"then":[{"put":"b","value":"2"},{"delete":"a/2"},{"put":"c","value":"3"}]}`, 200, `{"succeeded":true,"results":[{},{"deleted":1},{}],"revision":5}` + "\n", ""},
		{"DELETE /v1/keys/a/1", "", "", 200, `{"deleted":1,"revision":6}` + "\n", ""},
		{"PUT /v1/keys/b0", "", "\n", 201, `{"revision":7}` + "\n", ""},
	})
	ranges.expect(t, `put a/1={"size":2} (v)`, `put a/1={"size":2} ({"size":2})`, "delete a/2 (v) put b=2 (v)", `delete a/1 ({"size":2})`, "put b0=\n")
	if ranges.lastID != m.position("7") {
		t.Errorf("the last ID is %q, want 7", ranges.lastID)
	}
	filtered.expect(t, `enter put a/1={"size":2}`, "leave delete a/1")
	initial.expect(t, `put a/1={"size":2}`, `put a/1={"size":2}`, "delete a/2 put c=3", "delete a/1")

	if _, err := m.node.Compact(t.Context(), 6); err != nil {
		t.Fatal(err)
	}
	reset := m.watch("?initial&prefix=c", "3") // the revisions after 3 have been compacted
	defer reset.Close()
	if e, err := reset.next(); err != nil || !e.Reset || e.More || e.String() != "put c=3" {
		t.Errorf("got %+v (%v), want the current state", e, err)
	}
	future := m.watch("?initial&prefix=c", "99") // for example after the store was restored from a backup
	defer future.Close()
	if e, err := future.next(); err != nil || !e.Reset || e.String() != "put c=3" {
		t.Errorf("got %+v (%v), want the current state", e, err)
	}
	selected := m.watch("?initial&prefix=c&where=key%3D%3D%22c%22", "")
	defer selected.Close()
	selected.expect(t, "initial put c=3")
	m.run([]call{
		{"GET /v1/watch?after=99", "", "", 400, "use a revision from a response", ""},
		{"GET /v1/watch?after=3", "", "", 400, "has been compacted", ""},
		{"GET /v1/watch?key=", "", "", 400, "key is empty", ""},
		{"GET /v1/watch?where=a%3D%3D", "", "", 400, "invalid filter", ""},
		{"GET /v1/watch?" + strings.Repeat("key=a&", 65), "", "", 400, "at most 64", ""},
		{"HEAD /v1/watch", "", "", 200, "", ""},
	})
}

// TestWatchManyRanges checks that a stream over several ranges contains each revision once and in
// order, while clients write to all ranges.
func TestWatchManyRanges(t *testing.T) {
	m := start(t)
	const writers, puts = 4, 200
	s := m.watch("?prefix=0&prefix=1&prefix=2&prefix=3&key=x", "")
	defer s.Close()
	var group sync.WaitGroup
	for i := range writers {
		group.Go(func() {
			for range puts {
				if _, err := kv.Put(t.Context(), m.node, fmt.Sprint(i), "v"); err != nil {
					t.Error(err)
				}
			}
		})
	}
	defer group.Wait()
	for rev := int64(2); rev < 2+writers*puts; rev++ {
		if e, err := s.next(); err != nil || e.Revision != rev || len(e.Events) != 1 {
			t.Fatalf("got %+v (%v), want one change at revision %d", e, err, rev)
		}
	}
}

// TestWatchResumes reads a stream like a browser that reconnects to another member after each
// failure. Meanwhile, the leader is killed. The client must receive each change once.
func TestWatchResumes(t *testing.T) {
	cluster := concordtest.Start(t, 3)
	members := make([]*member, 3)
	stops := make([]func(), 3)
	for i := range members {
		members[i], stops[i] = serve(t, cluster.Node(i))
	}
	defer func() {
		for _, stop := range stops {
			stop()
		}
	}()
	const changes = 300
	leader := cluster.Leader()
	survivor := cluster.Node((leader + 1) % 3)
	written := make(chan int, changes)
	go func() {
		defer close(written)
		for i := range changes {
			for { // retry until the new leader accepts the write; a put of the same value is a new revision
				if _, err := survivor.Txn(t.Context(), kv.Txn{
					Compare: []kv.Compare{{Key: fmt.Appendf(nil, "k/%03d", i), Target: kv.CompareVersion}},
					Success: []kv.Op{{Kind: kv.OpPut, Key: fmt.Appendf(nil, "k/%03d", i)}},
				}); err == nil || t.Context().Err() != nil {
					break
				}
			}
			written <- i
		}
	}()
	var got []string
	lastID, at, random := "1", leader, rand.New(rand.NewPCG(1, 2))
	for len(got) < changes {
		s := members[at].watch("?prefix=k/", lastID)
		for n := random.IntN(20); n >= 0 && len(got) < changes; n-- {
			e, err := s.next()
			if err != nil {
				break
			}
			for _, c := range e.Events {
				got = append(got, c.Key)
			}
		}
		lastID = s.lastID
		_ = s.Close()
		if len(got) > changes/3 && stops[leader] != nil && members[leader] != nil {
			cluster.Kill(leader)
			members[leader] = nil
		}
		for at = (at + 1) % 3; members[at] == nil; at = (at + 1) % 3 {
		}
	}
	for range written {
	}
	if !slices.IsSorted(got) || len(slices.Compact(slices.Clone(got))) != changes || len(got) != changes {
		t.Errorf("got %d changes %q, want each of %d once", len(got), got, changes)
	}
}
