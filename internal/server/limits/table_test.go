package limits

import (
	"errors"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/kv"
)

// newTestConns adds a connection to t for each address.
func newTestConns(t *testing.T, table *connTable, addresses ...uint64) []*Account {
	t.Helper()
	conns := make([]*Account, len(addresses))
	for i, address := range addresses {
		here, there := net.Pipe()
		t.Cleanup(func() { _ = there.Close() })
		c := &Account{conn: here, address: address}
		c.pendingWrite.abort = func() { _ = here.Close() }
		table.add(c)
		conns[i] = c
	}
	return conns
}

func abortedConns(conns []*Account) (aborted []int) {
	for i, c := range conns {
		if c.aborted.Load() {
			aborted = append(aborted, i)
		}
	}
	return aborted
}

// TestCloseIdle checks which connections are closed first: those without calls, of the address with
// most of them, with the oldest last call.
func TestCloseIdle(t *testing.T) {
	table := newConnTable()
	conns := newTestConns(t, table, 1, 2, 2, 2, 1, 2)
	conns[1].usage.calls.Store(1)
	conns[2].usage.lastCall.Store(100)
	for i, want := range [][]int{{3}, {0, 3}, {0, 2, 3, 4, 5}} {
		size := int64(1)
		if i == 2 {
			size = 100 * connMemory
		}
		table.closeIdle(size)
		if got := abortedConns(conns); !slices.Equal(got, want) {
			t.Errorf("after call %d, the connections %v are closed, want %v", i+1, got, want)
		}
	}
	if got := table.closing.Load(); got != 5 {
		t.Errorf("%d connections are closing, want 5", got)
	}
	for _, c := range conns {
		table.remove(c)
	}
	if got := table.closing.Load(); got != 0 {
		t.Errorf("%d connections are closing after the end of all, want 0", got)
	}
}

// TestClientMemory checks that a client with many watches cannot open more when memory is scarce,
// and that its connection is closed when clients use more memory than they may.
func TestClientMemory(t *testing.T) {
	table := newConnTable()
	conns := newTestConns(t, table, 1, 2, 3)
	for _, c := range conns {
		c.usage.calls.Store(1)
	}
	conns[1].usage.watches.Store(10_000)
	_, total, _ := table.sum()
	if n := table.limitMemory(2 * total); n != 0 || !table.admit(conns[1]) {
		t.Errorf("with free memory, %d connections were closed, and more watches admitted: %v", n, table.admit(conns[1]))
	}
	if n := table.limitMemory(total); n != 0 || table.admit(conns[1]) || !table.admit(conns[0]) {
		t.Errorf("with scarce memory, %d connections were closed, and more watches admitted for the largest client: %v, for another: %v",
			n, table.admit(conns[1]), table.admit(conns[0]))
	}
	table.limitMemory(total / 2)
	if got, want := abortedConns(conns), []int{1}; !slices.Equal(got, want) {
		t.Errorf("the connections %v were closed, want %v", got, want)
	}
}

// A client opens many watches between two checks of the memory. The server rejects further watches
// of this client before the next check would close its connection.
func TestManyWatchesBetweenMemoryChecks(t *testing.T) {
	l := New(Options{})
	conns := newTestConns(t, l.open, 1, 2)
	addWatch := func(c *Account) (remove func(), err error) {
		c.usage.calls.Store(1)
		return l.AddWatch(t.Context(), gate.Client{Origin: gate.Origin{Conn: gate.ConnID(c.id)}})
	}
	const budget = 10_000 * watchMemory
	l.open.limitMemory(budget)
	var removes []func()
	for range 2 * budget / watchMemory {
		if remove, err := addWatch(conns[0]); err == nil {
			removes = append(removes, remove)
		}
	}
	if n := len(removes); n < 8000 || n > 9000 {
		t.Errorf("the server accepted %d watches, want 8000 to 9000", n)
	}
	if _, err := addWatch(conns[1]); err != nil {
		t.Errorf("the server rejected the watch of another client: %v", err)
	}
	if closed := l.open.limitMemory(budget); closed != 0 {
		t.Errorf("the next check closed %d connections, want 0", closed)
	}
	for _, remove := range removes {
		remove()
	}
	if _, err := addWatch(conns[0]); err != nil {
		t.Errorf("the server rejected a watch after the other watches had ended: %v", err)
	}
}

// TestReservedDescriptors checks that a new connection is accepted in place of an idle one when
// only reserved file descriptors are free.
func TestReservedDescriptors(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	client, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	table := newConnTable()
	table.descriptors = 1 << 20
	if !table.makeRoom(client) {
		t.Error("a connection was rejected although there are descriptors")
	}
	table.descriptors = 1
	if table.makeRoom(client) {
		t.Error("a connection was accepted with a reserved descriptor")
	}
	conns := newTestConns(t, table, 1)
	if !table.makeRoom(client) || !conns[0].aborted.Load() {
		t.Errorf("the idle connection was closed for a new one: %v, want true", conns[0].aborted.Load())
	}
}

// TestBusyAddress checks that an address with many waiting requests does not exclude new clients,
// and that its newest connections are closed first.
func TestBusyAddress(t *testing.T) {
	table := newConnTable()
	conns := newTestConns(t, table, append(slices.Repeat([]uint64{1}, 2*closeBatch), 2, 1, 3)...)
	for _, c := range conns {
		c.usage.calls.Store(1)
	}
	other, newBusy, newIdle := conns[len(conns)-3], conns[len(conns)-2], conns[len(conns)-1]
	other.usage.calls.Store(10) // the largest connection
	newBusy.opened, newIdle.opened = time.Now().Add(time.Hour), time.Now().Add(time.Hour)
	newIdle.usage.calls.Store(0)
	_, total, _ := table.sum()
	table.limitMemory(total - 1)
	if got, want := abortedConns(conns), []int{2*closeBatch - 1}; !slices.Equal(got, want) {
		t.Errorf("above the limit, the connections %v were closed, want %v", got, want)
	}
	if !table.makeRoom(nil) || conns[0].aborted.Load() || other.aborted.Load() || newBusy.aborted.Load() || newIdle.aborted.Load() {
		t.Errorf("for a new client, the connections %v were closed, want the newest ones up to %d", abortedConns(conns), 2*closeBatch-1)
	}
}

// TestAddMemory checks that an expensive watch is rejected immediately if clients have used all
// their memory.
func TestAddMemory(t *testing.T) {
	table := newConnTable()
	c := newTestConns(t, table, 1)[0]
	table.limitMemory(connMemory + 1000)
	remove := table.addMemory(c, 600)
	if remove == nil || c.usage.bytes() != connMemory+600 || table.addMemory(c, 600) != nil {
		t.Fatalf("the connection uses %d bytes, want the first 600 of 1200 bytes", c.usage.bytes()-connMemory)
	}
	remove()
	if table.addMemory(c, 1000) == nil {
		t.Error("the memory is not free after remove")
	}
}

// Otherwise short connections would fill the budget between two checks, and correct requests would
// be refused.
func TestClosedConnectionFreesItsMemoryAtOnce(t *testing.T) {
	table := newConnTable()
	table.limitMemory(100 * connMemory)
	for range 50 {
		if !table.makeRoom(nil) {
			t.Fatal("a connection was rejected")
		}
		table.remove(newTestConns(t, table, 1)[0])
	}
	if used := table.used.Load(); used != 0 {
		t.Errorf("closed connections use %d bytes", used)
	}
}

func TestLastMemoryIsForCallersThatUseLittle(t *testing.T) {
	const budget = 1000 * connMemory
	l := New(Options{})
	conns := newTestConns(t, l.open, 1, 2)
	heavy, light := conns[0], conns[1]
	heavy.limits, light.limits = l, l
	heavy.SetCalls(1, true)
	l.open.limitMemory(budget)
	if _, err := heavy.reserve(935 * connMemory); err != nil {
		t.Fatal(err)
	}
	l.open.limitMemory(budget)
	if _, err := heavy.reserve(connMemory); !errors.Is(err, kv.ErrOverloaded) {
		t.Errorf("the caller that uses the most: got %v, want a refusal", err)
	}
	if _, err := light.reserve(connMemory); err != nil {
		t.Errorf("another caller: %v", err)
	}
}

// limitMemory skips the connections if nothing has changed, but it must notice each change and a
// lower budget.
func TestLimitMemoryWithoutChanges(t *testing.T) {
	table := newConnTable()
	conns := newTestConns(t, table, 1, 2)
	const budget = 100 * connMemory
	wantUsed := func(when string, want int64) {
		t.Helper()
		table.limitMemory(budget)
		if table.used.Load() != want {
			t.Errorf("%s: the clients use %d bytes, want %d", when, table.used.Load(), want)
		}
	}
	wantUsed("at the start", 2*connMemory)
	conns[0].usage.watches.Store(1) // only a visit of the connection would find this watch
	wantUsed("without a reported change", 2*connMemory)
	conns[0].usage.add(&conns[0].usage.watches, 1)
	wantUsed("after a new watch", 2*connMemory+2*watchMemory)
	conns[0].usage.setCalls(1, true)
	wantUsed("after a new call", 2*connMemory+2*watchMemory+CallMemory)
	if closed := table.limitMemory(2 * connMemory); closed != 1 {
		t.Errorf("a lower budget has closed %d connections, want 1", closed)
	}
}
