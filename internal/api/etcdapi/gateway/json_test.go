package gateway

import (
	"runtime"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/server/grpcwire"
)

// TestJSONElementLimit checks the memory that the gateway uses for JSON with many elements.
func TestJSONElementLimit(t *testing.T) {
	m, err := newJSONMarshaler(128<<20, grpcwire.MaxElements(1000))
	if err != nil {
		t.Fatal(err)
	}
	for name, body := range map[string]string{
		"operations": `{"success":[{}` + strings.Repeat(",{}", 2<<20) + `]}`,
		"numbers":    `{"filters":[0` + strings.Repeat(",0", 4<<20) + `]}`,
	} {
		before := allocatedBytes()
		err := m.NewDecoder(strings.NewReader(body)).Decode(new(pb.TxnRequest))
		if err == nil || !strings.Contains(err.Error(), gate.ErrTooManyElements.Error()) {
			t.Errorf("%s: %v", name, err)
		}
		if cost := allocatedBytes() - before; cost > 8*uint64(len(body)) {
			t.Errorf("%s: decoding %d bytes used %d bytes of memory", name, len(body), cost)
		}
	}
	op := `{"request_put":{"key":"aw==","value":"dg==","lease":"1","prev_kv":true,"ignore_value":false,"ignore_lease":false}}`
	got := new(pb.TxnRequest)
	body := `{"success":[` + op + strings.Repeat(","+op, 999) + `]}`
	if err := m.NewDecoder(strings.NewReader(body)).Decode(got); err != nil || len(got.Success) != 1000 {
		t.Errorf("valid transaction: error %v, %d operations, want 1000", err, len(got.Success))
	}
}

func allocatedBytes() uint64 {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.TotalAlloc
}
