package main

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/cli"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/need"
)

// The permissions that commands require. The keys with the prefix in/ are those that a
// caller with canRead or canWrite can access.
const (
	noLogin         = "no login"
	anyCaller       = "any valid login"
	anyAccessToken  = "any access token"
	canRead         = "read in/"
	canWrite        = "write in/"
	canReadWrite    = "read and write in/"
	otherKeys       = "read and write out/"
	clusterAdmin    = "role concord:cluster"
	authAdmin       = "role concord:auth"
	insiderOrAdmin  = "user insider or role concord:auth"
	backupOperator  = "role concord:backup"
	telemetryReader = "role concord:telemetry"
	rootOnly        = "role root"
)

type commandCase struct {
	permission string
	args       string
	stdin      string
}

// commandCases returns at least one case for each command with the flag --endpoints. No
// case affects the result of a later one. etcd and consul are the addresses of other stores.
func commandCases(etcd, consul string) []commandCase {
	cases := []commandCase{
		{canReadWrite, "txn", "value(\"in/key\") = \"x\"\n\nput in/new x\n\nget in/key\n"},
		{clusterAdmin, "schema set s/ -f -", "{}"},
		{authAdmin, "user passwd nobody", "x\n"},
		{canRead, "apply -f - --format env --prefix in/ --check", "key=y\n"},
		{canWrite, "load -", "{\"key\":\"in/new\",\"value\":\"x\"}\n"},
	}
	for _, c := range []struct {
		permission string
		commands   []string
	}{
		{noLogin, []string{"auth status"}},
		{anyCaller, []string{
			"lease grant 1h --id 1b59", "lease revoke 77", "lease ttl 1b59", "cluster status", "cluster members", "cluster autopilot", "cluster reads", "cluster retention", "cluster level", "cluster history", "top --once --interval 100ms", "alarm ls",
			"alarm clear", "login --tls-ca= --profile PROFILE", // without an alarm, the command only reads
		}},
		{anyCaller, []string{"backup schedule", "quota ls", "schema ls"}},
		{clusterAdmin, []string{"quota set q/ --max-keys 1", "quota rm nosuch", "schema rm nosuch/", "schema get nosuch/"}},
		{rootOnly, []string{"backup schedule --off", "backup schedule --confirm", "issuer rm none", "issuer set i --audience a"}},
		{anyAccessToken, []string{"token ls"}},
		{canRead, []string{
			"readers in/", "history in/key", "diff in/key --rev 1", "blame in/key", "undo --prefix in/ --rev 1 --dry-run",
			"get in/key", "get in/ --prefix --consistency eventual", "ls in/", "dump --prefix in/", "run --prefix in/ -- true", "template testdata/rights.tmpl --dry-run", "du in/", "watch in/ --prefix --rev 2 --limit 1", "find in/ --prefix version>0", "wait in/key", "lease ls", "lease ttl 1b59 --keys",
			"queue ls in/q", "lock ls in/", "lock break in/nothing", "queue retry in/q --all", "queue rm in/q nothing", "elect --watch in/held --limit 1",
		}},
		{canWrite, []string{"put in/new x", "queue add in/q x", "del in/nothing", "lease keep-alive --once 1b59"}},
		{canReadWrite, []string{"cp in/key in/copy --dry-run", "mv in/key in/moved --dry-run", "put in/key x --if-rev 1", "lock in/held --try", "bench put get --prefix in/ --keys 1 --clients 1 --duration 1ms", "queue work in/empty --until-empty -- true", "edit in/edited", "import consul --prefix in/ " + consul, "import etcd --prefix in/ --from " + etcd}},
		{otherKeys, []string{"get out/key", "put out/new x"}},
		{clusterAdmin, []string{
			"purge in/nothing", "cluster history --max-age 1d",
			"log-level debug", "cluster autopilot --voters 2", "cluster reads --leader-reads=false", "cluster retention --time=-1s", "cluster add nowhere", "cluster promote nosuch", "cluster demote nosuch",
			"cluster remove nosuch", "cluster move-leader nosuch", "cluster leave nosuch", "compact 1",
		}},
		{authAdmin, []string{
			"audit", "auth offboard nobody", "issuer ls", "issuer rule ls", "issuer rule rm none", "issuer rule set r --issuer none --claim a=b --role r",
			"issuer login ls", "issuer login rm nobody",
			"auth enable", "user add insider --no-password", "user get root", "user ls", "user del nobody", "user grant nobody none", "user revoke nobody none",
			"role add inside", "role get root", "role ls", "role del none", "role grant none read k", "role revoke none k",
			"token create --role nosuch", "token revoke nosuch", "token set nosuch --rate 1", "token suspend nosuch", "token resume nosuch",
		}},
		{insiderOrAdmin, []string{"can user:insider read in/key"}},
		{backupOperator, []string{"backup create -"}},
		{telemetryReader, []string{"log-level", "doctor --events", "top --callers --once --interval 100ms"}},
		{anyCaller, []string{"cluster leases", "cluster secret-keys"}},
		{clusterAdmin, []string{"cluster leases --protect=false", "cluster secret-keys --prefix s/"}},
		{rootOnly, []string{
			"get --prefix ''", "import etcd --from " + etcd, "auth disable", "user grant insider root", "token create --role root", "cluster invite",
			"cluster rotate-keys",
			// The script service.txtar tests tokens for one service.
			"service ls", "service register web --port 1", "service deregister web nosuch", "service watch web", "service run web --port 1 -- true",
			"service disable web nosuch", "service enable web nosuch", "service forget web",
		}},
	} {
		for _, args := range c.commands {
			cases = append(cases, commandCase{permission: c.permission, args: args})
		}
	}
	return cases
}

// onlyDenied contains commands that would affect the result of later commands. The test
// runs them only with callers that lack the permission.
var onlyDenied = []string{"cluster rotate-keys", "backup schedule --confirm", "service register", "service watch", "import etcd", "import consul", "compact 1", "auth disable", "user grant insider root", "token create --role root"}

type callerCase struct {
	name, token string
	invalid     bool
	permissions []string
}

func (c *callerCase) allowed(permission string) bool {
	has := func(p string) bool { return slices.Contains(c.permissions, p) }
	switch {
	case permission == noLogin:
		return !c.invalid
	case c.invalid || c.token == "":
		return false
	case permission == anyCaller, has(permission), has(rootOnly):
		return true
	case permission == anyAccessToken:
		return strings.HasPrefix(c.token, kv.TokenPrefix)
	case permission == canReadWrite:
		return has(canRead) && has(canWrite)
	}
	return permission == insiderOrAdmin && has(authAdmin)
}

// startServer starts a server for a member. stop ends it.
func startServer(t *testing.T, node *concord.Node) (addr string, stop func()) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	authority, err := certs.NewKeys("authority", certs.AuthorityLifetime)
	if err != nil {
		t.Fatal(err)
	}
	keys := func() (server.JoinKeys, error) {
		return server.JoinKeys{Authorities: authority.Authorities, AuthorityKey: authority.Key}, nil
	}
	s, err := server.New(node, node, server.Config{JoinKeys: keys, Listeners: []net.Listener{l}, LogLevel: new(slog.LevelVar)})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	return l.Addr().String(), func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("server stopped with the error %v", err)
		}
	}
}

// populate creates the keys, leases, users and roles for the commands, and enables
// authentication.
func populate(t *testing.T, n *concord.Node) {
	t.Helper()
	ctx := t.Context()
	inside := kv.Permission{Access: kv.ReadWriteAccess, Key: []byte("in/"), End: []byte("in0")}
	for _, create := range []func() (any, error){
		func() (any, error) { return n.Grant(ctx, kv.Grant{ID: 0x1b59, TTL: time.Hour}) },
		func() (any, error) {
			return n.Txn(ctx, kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Key: []byte("in/leased"), Lease: 0x1b59}}})
		},
		func() (any, error) { return kv.Put(ctx, n, "in/key", "x") },
		func() (any, error) { return kv.Put(ctx, n, "in/held/1b59", "x", kv.WithLease(0x1b59)) }, // a lock
		func() (any, error) { return kv.Put(ctx, n, "out/key", "x") },
		func() (any, error) { return n.AddUser(ctx, kv.NewUser{Name: "root", NoPassword: true}) },
		func() (any, error) { return n.AddRole(ctx, "root") },
		func() (any, error) { return n.GrantRole(ctx, "root", "root") },
		func() (any, error) { return n.AddRole(ctx, "inside") },
		func() (any, error) { return n.GrantPermission(ctx, "inside", inside) },
		func() (any, error) { return n.AddUser(ctx, kv.NewUser{Name: "insider", Password: "sesame"}) },
		func() (any, error) { return n.GrantRole(ctx, "insider", "inside") },
		func() (any, error) { return n.EnableAuth(ctx) },
	} {
		if _, err := create(); err != nil {
			t.Fatal(err)
		}
	}
}

// createToken creates an access token with a role. If role is empty, the token has
// access to the keys with a prefix instead.
func createToken(t *testing.T, n *concord.Node, ttl time.Duration, role string, access kv.Access, prefix string) string {
	t.Helper()
	secret := kv.NewSecretToken()
	id, err := kv.ParseSecretToken(secret)
	if err != nil {
		t.Fatal(err)
	}
	token := kv.NewAccessToken{ID: id, TTL: ttl, Roles: []string{role}}
	if role == "" {
		token.Roles, token.Permissions = nil, []kv.Permission{{Access: access, Key: []byte(prefix), End: kv.Prefix([]byte(prefix))}}
	}
	if _, _, err := n.CreateToken(t.Context(), token); err != nil {
		t.Fatal(err)
	}
	return secret
}

func createCallers(t *testing.T, c *concordtest.Cluster, addr string) []callerCase {
	t.Helper()
	n := c.Node(0)
	withRole := func(role string) string { return createToken(t, n, 0, role, 0, "") }
	revoked, expired := withRole("root"), createToken(t, n, time.Second, "root", 0, "")
	id, _ := kv.ParseSecretToken(revoked)
	if _, err := n.RevokeAccessToken(t.Context(), id); err != nil {
		t.Fatal(err)
	}
	c.Advance(2 * time.Second)
	env := &cmdutil.Env{Endpoints: addr, Timeout: time.Minute}
	client, err := env.Connect()
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	session, err := client.Login(t.Context(), "insider", "sesame")
	if err != nil {
		t.Fatal(err)
	}
	return []callerCase{
		{name: "no token"},
		{name: "an unknown token", token: kv.NewSecretToken(), invalid: true},
		{name: "an invalid login token", token: "made-up.12", invalid: true},
		{name: "an incomplete token", token: revoked[:30], invalid: true},
		{name: "a revoked token", token: revoked, invalid: true},
		{name: "an expired token", token: expired, invalid: true},
		{name: "a token with read access", token: createToken(t, n, 0, "", kv.ReadAccess, "in/"), permissions: []string{canRead}},
		{name: "a token with write access", token: createToken(t, n, 0, "", kv.WriteAccess, "in/"), permissions: []string{canWrite}},
		{name: "a token for other keys", token: createToken(t, n, 0, "", kv.ReadWriteAccess, "out/"), permissions: []string{otherKeys}},
		{name: "a token with the role concord:cluster", token: withRole(kv.ClusterRole), permissions: []string{clusterAdmin}},
		{name: "a token with the role concord:auth", token: withRole(kv.AuthAdminRole), permissions: []string{authAdmin}},
		{name: "a token with the role concord:backup", token: withRole(kv.BackupRole), permissions: []string{backupOperator}},
		{name: "a token with the role concord:telemetry", token: withRole(kv.TelemetryRole), permissions: []string{telemetryReader}},
		{name: "a token with the role root", token: withRole("root"), permissions: []string{rootOnly}},
		{name: "a login token of the user insider", token: session, permissions: []string{canRead, canWrite, insiderOrAdmin}},
	}
}

// clientCommands returns the names of all commands with the flag --endpoints.
func clientCommands(cmd *cobra.Command) (names []string) {
	if cmd.CommandPath() == "concord cluster token" { // the same commands as 'concord token'
		return nil
	}
	for _, sub := range cmd.Commands() {
		names = append(names, clientCommands(sub)...)
	}
	needsNoRight := cmd.Name() == "logout"                                                                         // it works only with the login at an issuer, and ends it
	if cmd.Runnable() && cmd.Flags().Lookup("endpoints") != nil && !needsNoRight && cmd.Parent().Name() != "pod" { // it needs Kubernetes
		names = append(names, strings.TrimPrefix(cmd.CommandPath(), "concord "))
	}
	return names
}

// TestRights runs each client command with each kind of caller, and checks whether the member
// permits it: in a new cluster, immediately after a change of the leader, and after a restart
// of all members. It fails if commandCases has no entry for a command.
func TestRights(t *testing.T) {
	need.Long(t)
	t.Parallel()
	source, err := concord.Open(t.Context(), filepath.Join(t.TempDir(), "source"))
	if err != nil {
		t.Fatal(err)
	}
	defer source.Close()
	if _, err := kv.Put(t.Context(), source, "in/imported", "x"); err != nil {
		t.Fatal(err)
	}
	etcd, stop := startServer(t, source)
	defer stop()
	consul := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("X-Consul-Index", "1")
		fmt.Fprint(w, `[{"Key": "in/imported", "Value": "eA=="}]`)
	}))
	defer consul.Close()
	cases := commandCases(etcd, consul.URL)
	for _, name := range clientCommands(cli.NewRootCommand(cmdutil.Streams{In: strings.NewReader("")})) {
		if !slices.ContainsFunc(cases, func(c commandCase) bool { return strings.HasPrefix(c.args+" ", name+" ") }) {
			t.Errorf("'concord %s' is missing in commandCases: add the permission that it requires", name)
		}
	}
	const members = 3
	cluster := concordtest.Start(t, members, concord.ClientAddrs("member.invalid:2379")) // for join tokens
	populate(t, cluster.Node(0))
	var callers []callerCase
	situations := []string{"new cluster", "new leader", "after a restart"}
	for _, situation := range situations {
		addrs, stops := make([]string, members), make([]func(), members)
		for i := range members {
			addrs[i], stops[i] = startServer(t, cluster.Node(i))
		}
		for i := range members {
			if _, err := cluster.Node(i).AuthStatus(t.Context()); err != nil { // wait until the member has applied all entries
				t.Fatal(err)
			}
		}
		if callers == nil {
			callers = createCallers(t, cluster, addrs[0])
		}
		if situation == "new leader" {
			if err := cluster.Node(cluster.Leader()).MoveLeader(t.Context(), 0); err != nil {
				t.Fatal(err)
			}
		}
		for i := range cases {
			for j := range callers {
				member := (i/len(situations) + j) % members
				cases[i].run(t, addrs[member], &callers[j], fmt.Sprintf("%s, member n%d", situation, member+1))
			}
		}
		for _, stop := range stops {
			stop()
		}
		if situation == "new leader" {
			for i := range members {
				cluster.Restart(i)
				cluster.WaitReady()
			}
		}
	}
}

func (c *commandCase) run(t *testing.T, addr string, by *callerCase, situation string) {
	t.Helper()
	allowed := by.allowed(c.permission)
	if allowed && slices.ContainsFunc(onlyDenied, func(args string) bool { return strings.HasPrefix(c.args, args) }) {
		return
	}
	command, program, hasProgram := strings.Cut(c.args, " -- ")
	args := strings.Fields(command + " --endpoints " + addr)
	for i := range args {
		args[i] = strings.Trim(args[i], "'")
		if args[i] == "PROFILE" {
			args[i] = filepath.Join(t.TempDir(), "profile.json")
		}
	}
	if !strings.HasPrefix(c.args, "backup create") {
		args = append(args, "--timeout", "1m")
	}
	if by.token != "" {
		args = append(args, "--token", by.token)
	}
	if hasProgram {
		args = append(append(args, "--"), strings.Fields(program)...)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var out bytes.Buffer
	code := cli.Run(ctx, args, cmdutil.Streams{In: strings.NewReader(c.stdin), Out: &out, Err: &out})
	command = fmt.Sprintf("%s: 'concord %s' with %s", situation, c.args, by.name)
	switch {
	case !allowed && code != clierr.ExitDenied:
		t.Errorf("%s: exit code %d, want %d: %s", command, code, clierr.ExitDenied, out.String())
	case allowed && slices.Contains([]int{clierr.ExitDenied, clierr.ExitUnavailable, clierr.ExitError}, code):
		t.Errorf("%s: exit code %d, want a permitted request: %s", command, code, out.String())
	}
	if by.token != "" && strings.Contains(out.String(), by.token) {
		t.Errorf("%s: the output contains the token: %s", command, out.String())
	}
}
