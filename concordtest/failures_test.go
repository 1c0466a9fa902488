package concordtest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/kv"
)

// failureRecorder records the failures of a test instead of reporting them.
type failureRecorder struct {
	*testing.T
	failures []string
}

func (v *failureRecorder) Errorf(format string, args ...any) {
	v.failures = append(v.failures, fmt.Sprintf(format, args...))
}

func (v *failureRecorder) Fatalf(format string, args ...any) {
	v.Errorf(format, args...)
	runtime.Goexit()
}

// failuresOf runs do, which must end its test, and returns the recorded failures.
func failuresOf(t *testing.T, do func(testing.TB)) string {
	t.Helper()
	v := &failureRecorder{T: t}
	ended := make(chan bool)
	go func() {
		returned := false
		defer func() { ended <- returned }()
		do(v)
		returned = true
	}()
	if <-ended {
		t.Error("do returned, want a call of Fatalf")
	}
	return strings.Join(v.failures, "\n")
}

// TestFailures checks that invalid arguments end the test with a clear message.
func TestFailures(t *testing.T) {
	c := Start(t, 3)
	for want, do := range map[string]func(testing.TB, *Cluster){
		"no member 3: the cluster has 3 members": func(_ testing.TB, c *Cluster) { c.Node(3) },
		"no member -1":                           func(_ testing.TB, c *Cluster) { c.Kill(-1) },
		"member 1 is in two groups":              func(_ testing.TB, c *Cluster) { c.Partition([]int{0, 1}, []int{1, 2}) },
		"cannot decrease":                        func(_ testing.TB, c *Cluster) { c.Advance(-1) },
		"must be at least 1":                     func(t testing.TB, _ *Cluster) { Start(t, 0) },
		"election timeout 1ms":                   func(t testing.TB, _ *Cluster) { Start(t, 3, concord.Timing(time.Second, time.Millisecond)) },
	} {
		message := failuresOf(t, func(v testing.TB) {
			other := &Cluster{t: v, net: c.net, members: c.members}
			do(v, other)
		})
		if !strings.Contains(message, want) {
			t.Errorf("got message %q, want %q", message, want)
		}
	}
}

// TestWaitTimeout checks that a method ends the test after one minute and prints the
// state of all members.
func TestWaitTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := Start(t, 3, concord.Timing(time.Second, 10*time.Second))
		c.Partition([]int{0}, []int{1})
		c.Kill(2)
		c.Wipe(2)
		for want, do := range map[string]func(*Cluster){
			"waited 1m0s for a leader: no leader is connected":                func(c *Cluster) { c.Leader() },
			"waited 1m0s for n1 to serve":                                     func(c *Cluster) { c.WaitReady() },
			"waited 1m0s for n3 to serve requests: the member is not running": func(c *Cluster) { c.WaitReady(2) },
			"waited 1m0s for cluster time to advance by 1h":                   func(c *Cluster) { c.Advance(time.Hour) },
			"start n3: open member in n3: join the cluster:":                  func(c *Cluster) { c.Restart(2) },
		} {
			message := failuresOf(t, func(v testing.TB) {
				do(&Cluster{t: v, opts: c.opts, net: c.net, startTime: c.startTime, members: c.members})
			})
			if !strings.Contains(message, want) || !strings.Contains(message, "in group 1 of a partition\n") || !strings.Contains(message, "member 2 (n3): not running") {
				t.Errorf("got message %q, want %q", message, want)
			}
		}
	})
}

// TestFailedMember checks that the test fails at its end if a member has stopped because
// of an error.
func TestFailedMember(t *testing.T) {
	v := &failureRecorder{T: t}
	c := Start(t, 3)
	c.members[1].disk.removed.Store(true)
	put(t, c.Node(0), "key", "x")
	<-c.Node(1).Done()
	c.t = v
	c.shutDown()
	if message := strings.Join(v.failures, "\n"); !strings.Contains(message, "n2 stopped because of an error") {
		t.Errorf("got message %q, want the error of n2", message)
	}
}

// TestEmbeddingPage checks that all Go code in docs/guides/embedding.md is part of a test or of an
// example. Indentation and empty lines can differ.
func TestEmbeddingPage(t *testing.T) {
	page, err := os.ReadFile("../docs/guides/embedding.md")
	if err != nil {
		t.Fatal(err)
	}
	lines := func(text string) string {
		return strings.Join(slices.DeleteFunc(strings.FieldsFunc(text, func(r rune) bool { return r == '\n' || r == '\t' }),
			func(line string) bool { return strings.TrimSpace(line) == "" }), "\n")
	}
	var source strings.Builder
	for _, name := range []string{"example_test.go", "../example_production_test.go", "../config/example_test.go", "../client/example_test.go"} {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		source.WriteString(lines(string(text)) + "\n")
	}
	shown := 0
	for _, block := range strings.Split(string(page), "```go\n")[1:] {
		code, _, _ := strings.Cut(block, "```")
		isProgram := shown == 0 // TestGuideProgramRuns builds and runs the first block
		if !isProgram && !strings.Contains(source.String(), lines(code)) {
			t.Errorf("docs/guides/embedding.md shows code that is not part of a test; copy it from example_test.go:\n%s", code)
		}
		shown++
	}
	if shown == 0 {
		t.Error("docs/guides/embedding.md contains no Go code")
	}
}

// Calls without a deadline end when their member is partitioned.
func TestCallsEndDuringPartition(t *testing.T) { synctest.Test(t, testCallsEndDuringPartition) }

func testCallsEndDuringPartition(t *testing.T) {
	c := Start(t, 3)
	leader := c.Leader()
	c.Partition([]int{leader})
	// The leader has not noticed the partition yet, and adds the command to its log.
	if _, err := c.Node(leader).Put(context.Background(), "k", "v"); !errors.Is(err, kv.ErrUnavailable) {
		t.Errorf("put on a partitioned leader: %v, want %v", err, kv.ErrUnavailable)
	}
	c.Heal()
	c.WaitReady()
	if _, err := c.Node(leader).Put(t.Context(), "k", "v"); err != nil {
		t.Errorf("put after the partition: %v", err)
	}
}

// A watch that requires a leader ends when its member is partitioned.
func TestWatchRequiresLeader(t *testing.T) { synctest.Test(t, testWatchRequiresLeader) }

func testWatchRequiresLeader(t *testing.T) {
	c := Start(t, 3)
	follower := (c.Leader() + 1) % 3
	var last error
	for _, err := range c.Node(follower).Watch(t.Context(), kv.WatchRequest{Key: []byte("k"), RequireLeader: true}) {
		last = err
		if err == nil {
			c.Partition([]int{follower})
		}
	}
	if !errors.Is(last, kv.ErrNoLeader) {
		t.Errorf("the watch ended with %v, want %v", last, kv.ErrNoLeader)
	}
}
