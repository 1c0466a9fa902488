package main

import (
	"encoding/json"
	"regexp"
	"strings"
	"testing"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/api"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/fakeissuer"
	"github.com/concord-kv/concord/test/harness/need"
)

// auditedRoutes has a command for each administrative route, in an order that works. Rows without a
// route use gRPC.
var auditedRoutes = []struct{ route, command, action string }{
	{"put /v1/cluster/autopilot", "cluster autopilot --dead-after 7m", "settings change"},
	{"put /v1/cluster/reads", "cluster reads --leader-reads", "settings change"},
	{"put /v1/cluster/leases", "cluster leases --protect", "settings change"},
	{"put /v1/cluster/history", "cluster history --max-age 400d", "history"},
	{"patch /v1/cluster/secret-keys", "cluster secret-keys --prefix s/", "secret-keys"},
	{"put /v1/cluster/quotas", "quota set q/ --max-keys 1", "quota"},
	{"delete /v1/cluster/quotas", "quota rm q/", "quota"},
	{"put /v1/cluster/schemas", "schema set app/ -f schema.json", "schema"},
	{"delete /v1/cluster/schemas", "schema rm app/", "schema"},
	{"put /v1/cluster/backups", "backup schedule DIR/backups", "backup"},
	{"delete /v1/cluster/backups", "backup schedule --off", "backup"},
	{"post /v1/history/purge", "purge k", "purge"},
	{"post /v1/auth/tokens", "token create --name a --role concord:backup", "token create"},
	{"patch /v1/auth/tokens/{name}", "token suspend a", "token"},
	{"delete /v1/auth/tokens/{name}", "token revoke a", "token revoke"},
	{"put /v1/auth/issuers/{name}", "issuer set --audience a i ISSUER", "issuer set"},
	{"put /v1/auth/issuer-rules/{name}", "issuer rule set r --issuer i --claim sub=a --role concord:backup", "rule set"},
	{"delete /v1/auth/logins/{name}", "issuer login rm oidc:i:a", "login revoke"},
	{"delete /v1/auth/issuer-rules/{name}", "issuer rule rm r", "rule delete"},
	{"delete /v1/auth/issuers/{name}", "issuer rm i", "issuer delete"},
	{"", "cluster invite", "token create"},
	{"", "user add u --no-password", "user add"},
	{"", "role add r", "role add"},
	{"", "role grant r read k", "role grant"},
	{"", "user grant u r", "user grant"},
	{"", "user revoke u r", "user revoke"},
	{"", "role revoke r k", "role revoke"},
	{"", "role del r", "role delete"},
	{"", "compact 2", "keys compact"},
	{"post /v1/auth/offboard", "auth offboard u", "user delete"},
	{"put /v1/log-level", "log-level warn", "log-level"},
	{"post /v1/cluster/add", "cluster add 127.0.0.1:1 --name n9", "member add"},
	{"post /v1/cluster/remove", "cluster remove n9", "member remove"},
	{"post /v1/cluster/promote", "cluster promote n2", "member promote"},
	{"post /v1/cluster/move-leader", "cluster move-leader n2", "leader"},
	{"post /v1/cluster/demote", "cluster demote n2", "member demote"},
	{"post /v1/cluster/leave", "cluster leave --endpoints N2", "member remove"},
	{"post /v1/cluster/rotate-keys", "cluster rotate-keys", "rotate-keys"},
}

// otherRoutes change nothing, or have their own check below.
const otherRoutes = "post /v1/auth/can, post /v1/auth/can-jwt, post /v1/cluster/schemas/check, post /v1/cluster/join, put /v1/cluster/level, post /v1/cluster/clear-alarm,"

func TestEachAdministrativeRouteHasARow(t *testing.T) {
	rows, path := otherRoutes, ""
	for _, r := range auditedRoutes {
		rows += r.route + ","
	}
	administrative := regexp.MustCompile(`^/v1/(cluster|auth|log-level|history/purge)`)
	for _, m := range regexp.MustCompile(`(?m)^  "?(/\S*?)"?:$|^    (put|post|patch|delete):$`).FindAllStringSubmatch(string(api.OpenAPI), -1) {
		if m[1] != "" {
			path = m[1]
		} else if administrative.MatchString(path) && !strings.Contains(rows, m[2]+" "+path+",") {
			t.Errorf("add %s %s to auditedRoutes", m[2], path)
		}
	}
	if path == "" {
		t.Error("found no route")
	}
}

// audited checks that change adds a record with this action and a verified author.
func audited(s *site, at []string, action, author string, change func()) {
	s.Helper()
	count := func() (n int, text string) {
		var page wire.HistoryPage
		text = s.run(0, "", "", append([]string{"audit", "--admin", "--limit", "0", "-o", "json"}, at...)...)
		s.check(json.Unmarshal([]byte(text), &page))
		for _, r := range page.Records {
			if strings.Contains(r.Admin.Action, action) && strings.HasPrefix(r.Author.User, author) {
				n++
			}
		}
		return n, strings.Join(strings.Fields(text), " ")
	}
	before, _ := count()
	change()
	if after, text := count(); after == before {
		s.Errorf("no new record %q by %s: %.700s", action, author, text)
	}
}

// weakestAuthor returns the name of the token with the weakest role that may run a command.
func weakestAuthor(command string) string {
	switch {
	case regexp.MustCompile(`^(backup|issuer (set|rm)|cluster (invite|rotate-keys))`).MatchString(command):
		return "alice"
	case regexp.MustCompile(`^(token|issuer|user|role|auth)`).MatchString(command):
		return "manager"
	}
	return "operator"
}

func TestAuditHasAVerifiedAuthorForEachRoute(t *testing.T) {
	need.Long(t)
	s := newFeatureSite(t)
	n1, n2 := s.machine("n1"), s.machine("n2")
	n1.start(n1.initArgs()).await("Started n1")
	s.saveSecret("alice", n1.root(0, "", "token", "create", "--name", "alice", "--role", "root"))
	for name, role := range map[string]string{"manager": kv.AuthAdminRole, "operator": kv.ClusterRole} {
		s.saveSecret(name, n1.root(0, "", "token", "create", "--name", name, "--role", role))
	}
	n1.root(0, "", "put", "k", "v")
	at := []string{"--profile", n1.home, "--token-file", "alice", "--timeout", "1m"}
	join := n2.joinArgs(s.run(0, "", "", append([]string{"cluster", "invite", "-o", "value"}, at...)...))
	audited(s, at, "token create", "token:join-", func() { n2.start(join).await("n2 joined") })
	n1.root(0, "token:machine-n2 +keep", "auth", "offboard", "alice", "--dry-run")
	issuer := fakeissuer.Start()
	defer issuer.Close()
	for _, r := range auditedRoutes {
		args := strings.Fields(r.command)
		args[len(args)-1] = strings.NewReplacer("DIR", s.dir, "N2", n2.clients, "ISSUER", issuer.URL).Replace(args[len(args)-1])
		if r.action == "login revoke" {
			s.saveSecret("jwt", issuer.Sign(fakeissuer.Claims{"aud": "a", "sub": "a"}))
			n1.root(0, "", "cluster", "members", "--jwt-source", "file:jwt")
		}
		author := weakestAuthor(r.command)
		args = append(args, "--profile", n1.home, "--token-file", author, "--timeout", "1m")
		audited(s, at, r.action, "token:"+author, func() { s.run(0, "", "", args...) })
	}

	n := concordtest.Start(t, 1, concord.EnableHistory()).Node(0)
	populate(t, n)
	addr, stop := startServer(t, n)
	defer stop()
	at = []string{"--endpoints", addr, "--token", createToken(t, n, 0, kv.RootName, 0, "")}
	_, err := n.SetAlarm(t.Context(), kv.Alarm{Member: n.Status().Member, Type: kv.AlarmNoSpace}, true)
	s.check(err)
	audited(s, at, "alarm clear", "token:", func() { s.run(0, "", "", append([]string{"alarm", "clear"}, at...)...) })
}
