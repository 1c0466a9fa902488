package limits

import (
	"fmt"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/api/gate"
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
	conns[1].SetCalls(1)
	conns[2].usage.idleSince.Store(table.now())
	for i, want := range [][]int{{3}, {0, 3}, {0, 2, 3, 4, 5}} {
		size := int64(1)
		if i == 2 {
			size = 100 * connMemory
		}
		table.closeIdle(size, 0)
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
// A new connection makes its address the one with the most. It must not go before the older
// connections of other addresses, because its first call is on its way.
func TestNewestConnectionOfAnAddressIsClosedLast(t *testing.T) {
	table := newConnTable()
	conns := newTestConns(t, table, 1, 2, 3, 1, 2, 3, 1)
	table.closeIdle(3*connMemory, 0)
	if got, want := abortedConns(conns), []int{0, 1, 2}; !slices.Equal(got, want) {
		t.Errorf("closed the connections %v, want %v", got, want)
	}
}

func TestClientMemory(t *testing.T) {
	table := newConnTable()
	conns := newTestConns(t, table, 1, 2, 3)
	for _, c := range conns {
		c.SetCalls(1)
	}
	conns[1].AddQueued(10_000 * watchMemory)
	_, total, _ := table.sum()
	if n := table.limitMemory(2 * total); n != 0 || !conns[1].fits(watchMemory) {
		t.Errorf("with free memory, %d connections were closed, and more watches admitted: %v", n, conns[1].fits(watchMemory))
	}
	if n := table.limitMemory(total); n != 0 || conns[1].fits(watchMemory) || !conns[0].fits(watchMemory) {
		t.Errorf("with scarce memory, %d connections were closed, and more watches admitted for the largest client: %v, for another: %v",
			n, conns[1].fits(watchMemory), conns[0].fits(watchMemory))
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
		c.SetCalls(1)
		return l.AddWatch(t.Context(), gate.Client{Origin: gate.Origin{Addr: gate.TextAddr(fmt.Sprint(c.id)), Conn: c.ID()}})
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
	table.limitMemory(fairBudget)
	conns := newTestConns(t, table, 1, 2)
	conns[0].SetCalls(1)
	conns[0].SetCalls(0) // a recent call protects it only while memory is scarce
	conns[1].SetCalls(1)
	conns[1].AddQueued(2 * closeBatch * connMemory)
	if !table.makeRoom(client) || !conns[0].aborted.Load() {
		t.Errorf("the idle connection was closed for a new one: %v, want true", conns[0].aborted.Load())
	}
}

func TestFloodLosesItsDescriptorsBeforeALightClient(t *testing.T) {
	table := newConnTable()
	conns := newTestConns(t, table, append([]uint64{1}, slices.Repeat([]uint64{2}, 2*closeBatch)...)...)
	for _, c := range conns {
		c.SetCalls(1)
	}
	light := conns[0]
	light.SetCalls(0)
	if closed := table.freeDescriptors(); closed == 0 || light.aborted.Load() {
		t.Errorf("the connections %v were closed, want only some of the flood", abortedConns(conns))
	}
}

// TestBusyAddress checks that an address with many waiting requests does not exclude new clients,
// and that its newest connections are closed first.
func TestBusyAddress(t *testing.T) {
	table := newConnTable()
	conns := newTestConns(t, table, append(slices.Repeat([]uint64{1}, 2*closeBatch), 2, 1, 3)...)
	for _, c := range conns {
		c.SetCalls(1)
	}
	other, newBusy, newIdle := conns[len(conns)-3], conns[len(conns)-2], conns[len(conns)-1]
	other.SetCalls(10) // the largest connection
	newBusy.opened, newIdle.opened = time.Now().Add(time.Hour), time.Now().Add(time.Hour)
	newIdle.SetCalls(0)
	_, total, _ := table.sum()
	table.limitMemory(total - 1)
	if got, want := abortedConns(conns), []int{2*closeBatch - 1}; !slices.Equal(got, want) {
		t.Errorf("above the limit, the connections %v were closed, want %v", got, want)
	}
	if !table.makeRoom(nil) || conns[0].aborted.Load() || other.aborted.Load() || newBusy.aborted.Load() || newIdle.aborted.Load() {
		t.Errorf("for a new client, the connections %v were closed, want the newest ones up to %d", abortedConns(conns), 2*closeBatch-1)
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

// The sums follow each change at once, also when a connection changes its caller or is closed.
func TestSumsOfMemory(t *testing.T) {
	l := New(Options{})
	first, _ := connect(l, "a")
	second, _ := connect(l, "a")
	wantUsed := func(when string, all, ofCaller int64) {
		t.Helper()
		if got, own := l.open.used.Load(), first.usage.caller.Load().bytes.Load(); got != all || own != ofCaller {
			t.Errorf("%s: the clients use %d bytes and the caller %d, want %d and %d", when, got, own, all, ofCaller)
		}
	}
	const each = connMemory + CallMemory
	wantUsed("at the start", 2*each, 2*each)
	remove := second.count(1000)
	wantUsed("after a request", 2*each+1000, 2*each+1000)
	l.open.assign(second, l.named("b").caller)
	wantUsed("after a login", 2*each+1000, each)
	if closed := l.open.limitMemory(2 * each); closed != 1 {
		t.Errorf("a lower budget has closed %d connections, want 1", closed)
	}
	remove()
	wantUsed("after the close", each, each)
}
