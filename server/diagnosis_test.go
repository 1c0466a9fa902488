package server

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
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

func TestFindingsNeedNoFailedHandler(t *testing.T) {
	f := newTenantMember(t)
	root, member := f.token("admin", kv.RootName), f.members[0]
	lease, err := f.node.Grant(t.Context(), kv.Grant{TTL: time.Minute})
	f.must(nil, err)
	for i := range 100 {
		f.must(f.node.Txn(t.Context(), kv.Txn{Success: []kv.Op{
			{Kind: kv.OpPut, Key: fmt.Append(nil, "a", i)}, {Kind: kv.OpPut, Key: fmt.Append(nil, "b", i), Lease: lease.ID},
		}}))
	}
	f.send(root, "POST", "/v3/kv/deleterange", `{"key":"YQ==","range_end":"Yg=="}`)
	f.cluster.Advance(2 * time.Minute)
	for _, want := range []string{"has deleted 100 keys", "TTL of 1m0s", "headers are larger", `method "/shop.Cart/Add"`} {
		poll.Until(t, want, func() bool {
			if response, err := member.web.Get(member.base + "/" + strings.Repeat("x", 80<<10)); err == nil { // or a reset
				response.Body.Close()
			}
			err := member.conn.Invoke(t.Context(), "/shop.Cart/Add", new(emptypb.Empty), new(emptypb.Empty))
			if got := status.Convert(err); got.Code() != codes.Unimplemented || got.Message() != "unknown service shop.Cart" {
				t.Fatalf("got %v, want gRPC's status for an unknown service", err)
			}
			return strings.Contains(fmt.Sprint(member.limits.Findings()), want)
		})
	}
}

func TestOnlyRootReceivesDetails(t *testing.T) {
	need.Long(t)
	node, err := concord.Open(t.Context(), t.TempDir()) // a simulated member records no findings
	must(t, err)
	t.Cleanup(func() { must(t, node.Close()) })
	f := tenantMemberOf(t, nil, node)
	root, monitor, web := f.token("admin", kv.RootName), f.token("monitor", kv.TelemetryRole), f.token("web", "app/")
	diagnose := func(token, query string) string {
		for range 50 {
			f.mustBeDenied(web, "/v1/keys/payroll")
		}
		_, text := f.send(token, "GET", "/v1/cluster/diagnosis?since=1h"+query, "")
		return text
	}
	poll.Until(t, "root sees the key", func() bool { return strings.Contains(diagnose(root, ""), `may not read the key \"payroll`) })
	for who, text := range map[string]string{"a monitor": diagnose(monitor, ""), "an archive": diagnose(root, "&files=true")} {
		if strings.Contains(text, "payroll") || !strings.Contains(text, "a permission is missing") {
			t.Errorf("%s got %.1000s, want the finding without its key", who, text)
		}
	}
}
