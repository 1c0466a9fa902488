package server

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/api/etcdapi/lockpb"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/combined"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// callTimeout is the timeout of one call.
const callTimeout = time.Minute

// The error texts of rejected calls.
var (
	nobody   = kv.ErrUserEmpty.Message
	badToken = kv.ErrInvalidAuthToken.Message
	denied   = kv.ErrPermissionDenied.Message
)

// credential is a token, and the expected result of calls with it.
type credential struct {
	name, token string
	// rejection is the error text of all calls that need a right. It is empty
	// for a valid token, which has the rights in may.
	rejection string
	may       []requirement
}

// want returns the expected error text of a call, or "".
func (c *credential) want(n requirement) string {
	switch {
	case n == nothing, n == goodToken && c.rejection != badToken:
		return ""
	case c.rejection != "":
		return c.rejection
	case n == anyUser, n == ownToken && strings.HasPrefix(c.token, kv.TokenPrefix), slices.Contains(c.may, root), slices.Contains(c.may, n):
		return ""
	case n == both && slices.Contains(c.may, reads) && slices.Contains(c.may, writes):
		return ""
	}
	return denied
}

// memberServer is the server of one member, with clients for gRPC and HTTP.
type memberServer struct {
	*Server
	conn *grpc.ClientConn
	web  *http.Client
	base string
	end  func() error
}

func newMemberServer(t *testing.T, node *concord.Node) *memberServer {
	t.Helper()
	return newMemberServerWith(t, node, Config{HTTP: HTTPConfig{Profiles: true}})
}

func newMemberServerWith(t *testing.T, node *concord.Node, cfg Config) *memberServer {
	t.Helper()
	return newStoreServer(t, node, node, cfg)
}

func newStoreServer(t *testing.T, store kv.Store, node *concord.Node, cfg Config) *memberServer {
	t.Helper()
	l := virtual.Listen(t)
	cfg.Listeners = []net.Listener{l}
	s, err := New(store, node, cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	addr := l.Addr().String()
	conn, err := grpc.NewClient("passthrough:"+addr, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(virtual.Dial))
	if err != nil {
		t.Fatal(err)
	}
	transport := virtual.Transport()
	transport.MaxIdleConnsPerHost = 8
	transport.DisableCompression = true // Compression would slow down the tests that request every page.
	web := &http.Client{Transport: transport}
	return &memberServer{s, conn, web, "http://" + addr, func() error {
		web.CloseIdleConnections()
		err := conn.Close()
		stop()
		return errors.Join(err, <-done)
	}}
}

// rightsCluster is a cluster with authentication on. All members serve clients.
type rightsCluster struct {
	t       *testing.T
	cluster *concordtest.Cluster
	members []*memberServer
	schema  *lockpb.Schema
}

const rightsMembers = 3

func newRightsCluster(t *testing.T) *rightsCluster {
	t.Helper()
	f := &rightsCluster{t: t, cluster: concordtest.Start(t, rightsMembers), schema: lockpb.New()}
	f.start()
	t.Cleanup(f.stop)
	f.setUp()
	return f
}

func (f *rightsCluster) start() {
	f.t.Helper()
	for i := range rightsMembers {
		f.members = append(f.members, newMemberServer(f.t, f.cluster.Node(i)))
	}
}

func (f *rightsCluster) stop() {
	for _, p := range f.members {
		if err := p.end(); err != nil {
			f.t.Error(err)
		}
	}
	f.members = nil
}

// must ends the test if a change failed.
func (f *rightsCluster) must(_ any, err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// sesameHash is a hash of the password "sesame" with the lowest cost. The default cost would slow
// down many tests.
const sesameHash = "$argon2id$v=19$m=8,t=1,p=1$c2FsdHNhbHQ$J1HoB7wFpXnp9PYlLewzsQ"

// setUp creates the data that the rows use, and enables authentication.
func (f *rightsCluster) setUp() {
	f.t.Helper()
	ctx, n := f.t.Context(), f.cluster.Node(0)
	for _, id := range []kv.LeaseID{keyLease, sessionLease} {
		f.must(n.Grant(ctx, kv.Grant{ID: id, TTL: time.Hour}))
	}
	for _, key := range []string{"in/key", "out/key"} {
		f.must(kv.Put(ctx, n, key, "x"))
	}
	f.must(n.Txn(ctx, kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Key: []byte("in/leased"), Lease: keyLease}}}))
	for _, r := range rows() {
		if strings.HasSuffix(r.method, "/Lock") || strings.HasSuffix(r.method, "/Campaign") {
			if got := f.call(f.members[0], &r, ""); got != "" {
				f.t.Fatal(got)
			}
		}
	}
	f.must(n.AddUser(ctx, kv.NewUser{Name: kv.RootName, NoPassword: true}))
	f.must(n.AddRole(ctx, kv.RootName))
	f.must(n.GrantRole(ctx, kv.RootName, kv.RootName))
	f.must(n.AddRole(ctx, "inside"))
	f.must(n.GrantPermission(ctx, "inside", inside(kv.ReadWriteAccess)))
	f.must(n.AddUser(ctx, kv.NewUser{Name: "insider", Hash: sesameHash}))
	f.must(n.GrantRole(ctx, "insider", "inside"))
	f.must(n.AddUser(ctx, kv.NewUser{Name: "gone", Hash: sesameHash}))
	f.must(n.EnableAuth(ctx))
	for i := range rightsMembers {
		f.must(f.cluster.Node(i).AuthStatus(ctx)) // waits until the member has applied it
	}
}

// loginToken returns a login token of a user.
func (f *rightsCluster) loginToken(user string) string {
	f.t.Helper()
	r, err := pb.NewAuthClient(f.members[1].conn).Authenticate(f.t.Context(), &pb.AuthenticateRequest{Name: user, Password: "sesame"})
	f.must(r, err)
	return r.Token
}

// accessToken creates an access token.
func (f *rightsCluster) accessToken(t kv.NewAccessToken) (secret string) {
	f.t.Helper()
	secret = kv.NewSecretToken()
	var err error
	if t.ID, err = kv.ParseSecretToken(secret); err != nil {
		f.t.Fatal(err)
	}
	_, _, err = f.cluster.Node(1).CreateToken(f.t.Context(), t)
	f.must(nil, err)
	return secret
}

// credentials returns one credential of each kind.
func (f *rightsCluster) credentials() []credential {
	f.t.Helper()
	keys := func(a kv.Access, key, end string) kv.NewAccessToken {
		return kv.NewAccessToken{Permissions: []kv.Permission{{Access: a, Key: []byte(key), End: []byte(end)}}}
	}
	role := func(name string) kv.NewAccessToken { return kv.NewAccessToken{Roles: []string{name}} }
	everything := role(kv.RootName)
	everything.TTL = time.Second
	expired := f.accessToken(everything)
	everything.TTL = 0
	revoked := f.accessToken(everything)
	unknown := kv.NewSecretToken()
	all := []credential{
		{name: "no credentials", rejection: nobody},
		{name: "a made-up token", token: "abcdefghijklmnop.12", rejection: badToken},
		{name: "an unknown access token", token: unknown, rejection: badToken},
		{name: "a mistyped access token", token: unknown[:len(unknown)-1] + "~", rejection: badToken},
		{name: "an expired access token", token: expired, rejection: badToken},
		{name: "a revoked access token", token: revoked, rejection: badToken},
		{name: "the session of a user who is gone", token: f.loginToken("gone"), rejection: badToken},
		{name: "an access token of nothing", token: f.accessToken(kv.NewAccessToken{Name: "idle"})},
		{name: "a reading access token", token: f.accessToken(keys(kv.ReadAccess, "in/", "in0")), may: []requirement{reads}},
		{name: "a writing access token", token: f.accessToken(keys(kv.WriteAccess, "in/", "in0")), may: []requirement{writes}},
		{name: "an access token with a role", token: f.accessToken(role("inside")), may: []requirement{reads, writes}},
		{name: "an access token of other keys", token: f.accessToken(keys(kv.ReadWriteAccess, "out/", "out0")), may: []requirement{outside}},
		{name: "an access token of the cluster", token: f.accessToken(role(kv.ClusterRole)), may: []requirement{cluster}},
		{name: "an access token of users", token: f.accessToken(role(kv.AuthAdminRole)), may: []requirement{auth}},
		{name: "an access token of backups", token: f.accessToken(role(kv.BackupRole)), may: []requirement{backup}},
		{name: "an access token of telemetry", token: f.accessToken(role(kv.TelemetryRole)), may: []requirement{profiles}},
		{name: "an access token of root", token: f.accessToken(role(kv.RootName)), may: []requirement{root}},
		{name: "the session of a user", token: f.loginToken("insider"), may: []requirement{reads, writes}},
	}
	f.must(f.cluster.Node(2).DeleteUser(f.t.Context(), "gone"))
	f.revoke(2, revoked)
	f.cluster.Advance(2 * time.Second)
	return all
}

// revoke revokes an access token through one member.
func (f *rightsCluster) revoke(member int, secret string) {
	f.t.Helper()
	id, err := kv.ParseSecretToken(secret)
	f.must(id, err)
	f.must(f.cluster.Node(member).RevokeAccessToken(f.t.Context(), id))
}

func inside(a kv.Access) kv.Permission {
	return kv.Permission{Access: a, Key: []byte("in/"), End: []byte("in0")}
}

// methods returns the names of all gRPC methods.
func (p *memberServer) methods() (all []string) {
	for service, info := range p.grpc.GetServiceInfo() {
		for _, m := range info.Methods {
			all = append(all, "/"+service+"/"+m.Name)
		}
	}
	slices.Sort(all)
	return all
}

func (f *rightsCluster) method(name string) protoreflect.MethodDescriptor {
	f.t.Helper()
	service, method, _ := strings.Cut(strings.TrimPrefix(name, "/"), "/")
	found, err := f.schema.FindDescriptorByName(protoreflect.FullName(service))
	if err != nil {
		f.t.Fatal(err)
	}
	return found.(protoreflect.ServiceDescriptor).Methods().ByName(protoreflect.Name(method))
}

// routesOf returns the gateway's paths of a method.
func routesOf(m protoreflect.MethodDescriptor) (paths []string) {
	if strings.HasPrefix(string(m.FullName()), "v3") { // Lock and Election have routes of their own
		return []string{lockpb.Route(m)}
	}
	rule, ok := proto.GetExtension(m.Options(), annotations.E_Http).(*annotations.HttpRule)
	if !ok || rule == nil {
		return nil
	}
	for _, r := range append([]*annotations.HttpRule{rule}, rule.AdditionalBindings...) {
		paths = append(paths, r.GetPost())
	}
	return paths
}

// call calls a method and returns the error text of a rejection, or "".
func (f *rightsCluster) call(p *memberServer, r *row, token string) string {
	return f.callWith(p, r, token, func(protoreflect.Message) {})
}

// callWith is like call, but passes the request to change before it sends it.
func (f *rightsCluster) callWith(p *memberServer, r *row, token string, change func(protoreflect.Message)) string {
	ctx, cancel := context.WithTimeout(f.t.Context(), callTimeout)
	defer cancel()
	if token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token)
	}
	m := f.method(cmp.Or(r.inner, r.method))
	req, resp := dynamicpb.NewMessage(m.Input()), dynamicpb.NewMessage(m.Output())
	if err := protojson.Unmarshal([]byte(r.body), req); err != nil {
		return "wrong row: " + err.Error()
	}
	change(req)
	stream, err := p.conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, r.method)
	if err == nil && r.inner != "" {
		return rejectionIn(status.Convert(combined.Call(stream, r.inner, req)).Message())
	}
	if err == nil {
		if err = stream.SendMsg(req); errors.Is(err, io.EOF) {
			err = nil // rejected already; RecvMsg returns the reason
		}
	}
	if err == nil && !m.IsStreamingClient() {
		err = stream.CloseSend()
	}
	if err == nil {
		err = stream.RecvMsg(resp)
	}
	text := status.Convert(err).Message()
	if reason := m.Output().Fields().ByName("cancel_reason"); reason != nil {
		text += resp.Get(reason).String()
	}
	return rejectionIn(text)
}

// rejectionIn returns the known error text that text contains, or "".
func rejectionIn(text string) string {
	for _, words := range []string{nobody, badToken, denied, kv.ErrAuthOldRevision.Message, context.DeadlineExceeded.Error()} {
		if strings.Contains(text, words) {
			return words
		}
	}
	return ""
}

// httpRequest is a request to a page or the gateway.
type httpRequest struct{ method, path, body, token string }

// request sends an HTTP request. It returns the error text of a rejection, or "", and the status.
func (f *rightsCluster) request(p *memberServer, v httpRequest) (rejection string, code int) {
	ctx, cancel := context.WithTimeout(f.t.Context(), callTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, v.method, p.base+v.path, strings.NewReader(v.body))
	if err != nil {
		return err.Error(), 0
	}
	req.Header.Set("Content-Type", "application/json")
	if v.token != "" {
		req.Header.Set("Authorization", "Bearer "+v.token)
	}
	resp, err := p.web.Do(req)
	if err != nil {
		return err.Error(), 0
	}
	defer resp.Body.Close()
	line, err := bufio.NewReader(resp.Body).ReadString('\n') // streams send the first response in one line
	if err != nil && !errors.Is(err, io.EOF) {
		return err.Error(), resp.StatusCode
	}
	return rejectionIn(line), resp.StatusCode
}

// checkAll sends all rows with all credentials to one member, and returns the number of responses.
// It tests the gateway with only one third of the credentials; turn selects them.
func (f *rightsCluster) checkAll(p *memberServer, all []credential, when string, turn int) (n int) {
	for i := range all {
		c := &all[i]
		for _, r := range rows() {
			want := c.want(r.need)
			if r.changesState && want == "" {
				continue
			}
			n++
			if got := f.call(p, &r, c.token); got != want {
				f.t.Errorf("%s: %s %s with %s: rejected with %q, want %q", when, r.method, r.body, c.name, got, want)
			}
			if (i+turn)%rightsMembers != 0 {
				continue
			}
			for _, path := range routesOf(f.method(r.method)) {
				n++
				if got, code := f.request(p, httpRequest{http.MethodPost, path, r.body, c.token}); got != want {
					f.t.Errorf("%s: %s %s with %s: %d, rejected with %q, want %q", when, path, r.body, c.name, code, got, want)
				}
			}
		}
		n += f.checkPages(p, c, when)
	}
	return n
}

// checkPages requests every page with one credential.
func (f *rightsCluster) checkPages(p *memberServer, c *credential, when string) (n int) {
	codes := map[string]int{nobody: http.StatusUnauthorized, badToken: http.StatusUnauthorized, denied: http.StatusForbidden}
	for pattern := range p.router.Requirements() {
		page, _ := pageOf(pattern)
		want := c.want(page.need)
		if page.once && want == "" {
			continue
		}
		method, path, ok := strings.Cut(pattern, " ")
		if !ok {
			method, path = http.MethodGet, pattern
		}
		path = strings.ReplaceAll(path, "{name}", "nosuch")
		if page.target != "" {
			path = page.target
		}
		n++
		got, code := f.request(p, httpRequest{method, path, page.body, c.token})
		if page.open && code != http.StatusOK || got != want || want != "" && code != codes[want] || want == "" && (code == http.StatusUnauthorized || code == http.StatusForbidden || code == 0) {
			f.t.Errorf("%s: %s with %s: %d, rejected with %q, want %q", when, pattern, c.name, code, got, want)
		}
	}
	return n
}

// pageOf returns the need of a route, if it is defined.
func pageOf(pattern string) (page, bool) {
	if pg, ok := pageRows[pattern]; ok {
		return pg, true
	}
	for part, pg := range pagePrefixes {
		if strings.HasPrefix(pattern, part) {
			return pg, true
		}
	}
	return page{}, false
}

// checkCoverage fails if a method or route has no row, or a row no method.
func (f *rightsCluster) checkCoverage() {
	f.t.Helper()
	p, asked := f.members[0], map[string]bool{}
	for _, r := range rows() {
		asked[r.method] = true
	}
	served := p.methods()
	for _, method := range served {
		if !asked[method] {
			f.t.Errorf("%s has no row with its requirement", method)
		}
		delete(asked, method)
	}
	if len(asked) > 0 || len(served) < 54 {
		f.t.Errorf("%d methods are served, want at least 54; rows without a method: %v", len(served), asked)
	}
	for pattern, asks := range p.router.Requirements() {
		if _, ok := pageOf(pattern); !ok && asks != "method" {
			f.t.Errorf("%s has no row with its requirement", pattern)
		}
	}
	for pattern := range pageRows {
		if p.router.Requirements()[pattern] == "" {
			f.t.Errorf("the page %s has a row, but is not served", pattern)
		}
	}
}

// TestRights calls every method, gateway route and page of three members with every kind of
// credential. It does so after the start, after a change of the leader, and after a restart.
func TestRights(t *testing.T) {
	need.Long(t)
	virtual.Run(t, testRights)
}

func testRights(t *testing.T) {
	f := newRightsCluster(t)
	f.checkCoverage()
	all := f.credentials()
	turn := 0
	each := func(when string) {
		turn++
		var group sync.WaitGroup
		counts := make([]int, rightsMembers)
		for i, p := range f.members {
			group.Go(func() { counts[i] = f.checkAll(p, all, fmt.Sprintf("%s, n%d", when, i+1), turn+i) })
		}
		group.Wait()
		t.Logf("%s: checked %d responses per member", when, counts[0])
	}
	each("after the start")
	f.must(nil, f.cluster.Node(f.cluster.Leader()).MoveLeader(t.Context(), 0))
	each("after a change of the leader")
	f.stop()
	for i := range rightsMembers {
		f.cluster.Restart(i)
		f.cluster.WaitReady()
	}
	f.start()
	each("after a restart")
}
