package keysapi_test

import (
	"bufio"
	"fmt"
	"net"
	"runtime"
	"strings"
	"testing"
)

// maxStreamMemory is the maximum memory in bytes of an idle event stream, without kernel buffers.
const maxStreamMemory = 12 << 10

// TestStreamMemory measures the memory of idle event streams. The result includes the client's end
// of each connection, which is in the same process.
func TestStreamMemory(t *testing.T) {
	m := start(t)
	const streams = 400
	open := func(i int) net.Conn {
		conn, err := net.Dial("tcp", strings.TrimPrefix(m.base, "http://"))
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(conn, "GET /v1/watch?prefix=app/%d/ HTTP/1.1\r\nHost: localhost\r\n\r\n", i)
		for lines := bufio.NewScanner(conn); lines.Scan() && !strings.HasPrefix(lines.Text(), "id: "); {
		}
		return conn
	}
	used := func() int64 {
		var s runtime.MemStats
		runtime.GC()
		runtime.GC() // the first one only moves the objects of pools
		runtime.ReadMemStats(&s)
		return int64(s.HeapAlloc + s.StackInuse)
	}
	defer open(0).Close() // allocates the memory that all streams share
	before := used()
	for i := range streams {
		defer open(i).Close()
	}
	each := (used() - before) / streams
	t.Logf("%d bytes for each stream", each)
	if each > maxStreamMemory {
		t.Errorf("an idle event stream uses %d bytes, want at most %d", each, maxStreamMemory)
	}
}
