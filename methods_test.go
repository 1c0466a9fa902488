package concord_test

import (
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
)

// Each method of Node is a permanent promise, so a new one must be added here deliberately.
func TestNodeMethods(t *testing.T) {
	want := strings.Fields(`
		AccessTokens AddMember AddRole AddToken AddUser Admin Alarms Auth AuthRole AuthRoles AuthStatus Authorize
		Autopilot Backup Bootstrap Can Capabilities ChangeReadRules ChangeSettings CheckPassword Close Compact Conditions CreateToken
		DNSAddr Delete DeleteRole DeleteUser DisableAuth Done Downgrade EnableAuth EnsureRootToken Err Feed Figures
		Follow Get Grant GrantPermission GrantRole History Identity KeepAlive Leases Leave Members MemoryUsage
		MoveLeader Name Overview PeerScheme PromoteMember Put Range ReadRules Ready RemoveMember Responds Revoke
		RevokeAccessToken RevokePermission RevokeRole RevokeToken SetAlarm SetAutopilot SetDowngrade SetPassword
		Settings Status Stop Subscribe TimeToLive TokenCaller Txn UpdateMember User Users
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

func openReady(t *testing.T) *concord.Node {
	t.Helper()
	c := concordtest.Start(t, 1)
	c.WaitReady()
	return c.Node(0)
}

func TestWrapperInheritsCapabilities(t *testing.T) {
	wrapper := struct{ *concord.Node }{openReady(t)}
	var missing []string
	for field, value := range reflect.ValueOf(kv.CapabilitiesOf(wrapper, wrapper)).Fields() {
		if value.IsZero() {
			missing = append(missing, field.Name)
		}
	}
	if diff := cmp.Diff(strings.Fields("Owner CallbackWatcher KeepAliveMany MemberRules"), missing); diff != "" {
		t.Errorf("missing capabilities of a wrapper (-want +got):\n%s", diff)
	}
}

func TestOneSettingChangesNoOther(t *testing.T) {
	n, ctx := openReady(t), t.Context()
	want := n.Settings()
	var concurrent error
	err := n.ChangeSettings(ctx, func(s *concord.Settings) {
		s.DeadAfter = time.Hour
		concurrent = n.ChangeSettings(ctx, func(s *concord.Settings) { s.Retention = 0 })
	})
	want.DeadAfter, want.Retention = time.Hour, 0
	if got := n.Settings(); got != want || err != nil || concurrent != nil {
		t.Errorf("got %+v, %v, %v; want %+v", got, err, concurrent, want)
	}
}

func TestMethodsCheckTheToken(t *testing.T) {
	n := openReady(t)
	if _, err := n.Bootstrap(t.Context(), kv.TokenID{1}); err != nil {
		t.Fatal(err)
	}
	ctx := concord.WithToken(t.Context(), "unknown")
	_, subscribe := n.Subscribe(ctx)
	for name, err := range map[string]error{"Subscribe": subscribe, "ChangeSettings": n.ChangeSettings(ctx, func(*concord.Settings) {})} {
		if !errors.Is(err, kv.ErrInvalidAuthToken) {
			t.Errorf("%s: got %v, want %v", name, err, kv.ErrInvalidAuthToken)
		}
	}
}
