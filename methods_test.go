package concord_test

import (
	"reflect"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/kv"
)

// Each method of Node is a permanent promise, so a new one must be added here deliberately.
func TestNodeMethods(t *testing.T) {
	want := strings.Fields(`
		AccessTokens AddMember AddRole AddToken AddUser Admin Alarms Auth AuthRole AuthRoles AuthStatus Authorize
		Autopilot Backup Bootstrap Can Capabilities ChangeReadRules CheckPassword Close Compact Conditions CreateToken
		DNSAddr Delete DeleteRole DeleteUser DisableAuth Done Downgrade EnableAuth EnsureRootToken Err Feed Figures
		Follow Get Grant GrantPermission GrantRole History Identity Image KeepAlive Leases Leave Listen Members MemoryUsage
		MoveLeader Name Overview PeerScheme PromoteMember Put Range ReadRules Ready RemoveMember Responds Revoke
		RevokeAccessToken RevokePermission RevokeRole RevokeToken SetAlarm SetAutopilot SetDowngrade SetPassword
		SetSettings Settings Status Subscribe TellLimit TellServed TimeToLive TokenCaller Txn UpdateMember User Users
		Watch
	`)
	var got []string
	for m := range reflect.TypeFor[*concord.Node]().Methods() {
		got = append(got, m.Name)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("methods of Node (-want +got):\n%s", diff)
	}
}

// A wrapper of a Node has only the capabilities that package kv finds by their methods. This list is final.
func TestCapabilitiesOfWrapper(t *testing.T) {
	node, err := concord.Open(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	wrapper := struct{ *concord.Node }{node}
	var got []string
	for field, value := range reflect.ValueOf(kv.CapabilitiesOf(wrapper, wrapper)).Fields() {
		if !value.IsZero() {
			got = append(got, field.Name)
		}
	}
	want := strings.Fields(`Auth AccessTokens ClusterAdmin Autopilot ReadSettings Alarms Health Stats ServerStats
		Observe ReportLimit Identity PeerScheme Backup Image`)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("capabilities of a wrapper (-want +got):\n%s", diff)
	}
}
