package server

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/poll"
)

func TestDiagnosisEventsNameOnlyReadableServices(t *testing.T) {
	f := newTenantMember(t)
	root, monitor := f.token("admin", kv.RootName), f.token("monitor", kv.TelemetryRole)
	f.mustBeDenied(monitor, "/v1/services/payroll")
	for i := range 5 {
		if status, text := f.send(root, "PUT", fmt.Sprintf("/v1/services/payroll/i%d?ttl=5s", i), `{"address":"127.0.0.1","port":80}`); status != 200 {
			t.Fatal(status, text)
		}
	}
	f.cluster.Advance(6 * time.Second)
	poll.Until(t, "root sees the service in an event", func() bool {
		_, text := f.send(root, "GET", "/v1/cluster/diagnosis?since=1h", "")
		return strings.Contains(text, "service: payroll")
	})
	var d kv.Diagnosis
	_, text := f.send(monitor, "GET", "/v1/cluster/diagnosis?since=1h", "")
	f.must(nil, json.Unmarshal([]byte(text), &d))
	for _, e := range d.Events {
		if strings.Contains(e.Text, "payroll") {
			t.Errorf("a caller that cannot read the service receives the event %q", e.Text)
		}
	}
}
