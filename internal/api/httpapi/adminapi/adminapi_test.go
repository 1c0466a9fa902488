package adminapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"net/http/httptest"
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// fakeCluster is a cluster with n1, which is the leader, n2, the learner n3,
// and two members with the name twin. It records the calls.
type fakeCluster struct {
	kv.Cluster
	kv.ClusterAdmin
	kv.AutopilotAdmin
	done  []string
	err   error // error of changes
	pilot kv.Autopilot
	reads kv.ReadRules
}

func (f *fakeCluster) record(format string, args ...any) error {
	f.done = append(f.done, fmt.Sprintf(format, args...))
	return f.err
}

func (f *fakeCluster) Status() kv.Status { return kv.Status{Member: 0xa1, Leader: 0xa1} }

func (f *fakeCluster) Members(context.Context) ([]kv.Member, error) {
	return []kv.Member{
		{ID: 0xa1, Name: "n1", PeerAddrs: []string{"h1:1"}, ClientAddrs: []string{"h1:2"}}, {ID: 0xa2, Name: "n2"},
		{ID: 0xa3, Name: "n3", Learner: true}, {ID: 0xa4, Name: "twin"}, {ID: 0xa5, Name: "twin"},
	}, nil
}

func (f *fakeCluster) Overview(context.Context) (kv.Overview, error) {
	o := kv.Overview{Cluster: 0xc, Asked: 0xa1, Leader: 0xa1, Term: 7, Alarms: []kv.Alarm{{Member: 0xa2, Type: kv.AlarmNoSpace}}}
	all, _ := f.Members(context.Background())
	for _, m := range all {
		o.Members = append(o.Members, kv.MemberOverview{Member: m, Connected: true, Report: &kv.MemberReport{Status: kv.Status{Member: m.ID}}})
	}
	o.Members[0].Report = &kv.MemberReport{
		Status: kv.Status{Member: 0xa1, Role: kv.LeaderRole, Term: 7, Committed: 12, Applied: 11, Revision: 5, Hash: 0xdeadbeefdeadbeef, Version: "1.2.3", MemoryBytes: 100},
		UpTime: time.Minute, LogWrite: 1500 * time.Microsecond, Resident: 1000, DiskFree: 2000, DiskFull: true,
	}
	o.Members[1] = kv.MemberOverview{Member: all[1], Err: "refused", Silent: 90 * time.Second, Lag: 3, Behind: 2 * time.Second, RoundTrip: 250 * time.Microsecond}
	return o, nil
}

func (f *fakeCluster) AddMember(_ context.Context, m kv.Member) (kv.Member, error) {
	m.ID = 0xb0
	return m, f.record("add %s %v learner=%t", m.Name, m.PeerAddrs, m.Learner)
}
func (f *fakeCluster) PromoteMember(_ context.Context, id kv.MemberID) error {
	return f.record("promote %v", id)
}
func (f *fakeCluster) RemoveMember(_ context.Context, id kv.MemberID) error {
	return f.record("remove %v", id)
}
func (f *fakeCluster) MoveLeader(_ context.Context, to kv.MemberID) error {
	return f.record("move to %v", to)
}
func (f *fakeCluster) Leave(context.Context) error                        { return f.record("leave") }
func (f *fakeCluster) Follow(context.Context) iter.Seq[kv.MembershipView] { return nil }
func (f *fakeCluster) Autopilot(context.Context) (kv.AutopilotStatus, error) {
	return kv.AutopilotStatus{Autopilot: f.pilot, Leader: 0xa1, Judgement: []string{"well"}}, nil
}
func (f *fakeCluster) ReadRules(context.Context) (kv.ReadRules, error) { return f.reads, nil }
func (f *fakeCluster) ChangeReadRules(_ context.Context, c kv.ReadChange) error {
	if c.LeaderReads != nil {
		f.reads.LeaderReads = *c.LeaderReads
	}
	if c.History != nil {
		f.reads.History = *c.History
	}
	if c.HistoryBytes != nil {
		f.reads.HistoryBytes = *c.HistoryBytes
	}
	return f.record("read %v", c)
}
func (f *fakeCluster) SetAutopilot(_ context.Context, a kv.Autopilot) error {
	f.pilot = a
	return f.record("set %v", a)
}

// handler returns the HTTP handler of a route.
func handler(route *httpapi.Route) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		request := httpapi.NewRequest(r.Context(), r, nil, nil)
		request.Name = r.PathValue("name")
		route.Handle(w, request, nil)
	}
}

// request sends one request to the API. The parameter request contains the method and the path.
func request(t *testing.T, c kv.Cluster, request, body string) *httptest.ResponseRecorder {
	t.Helper()
	method, path, _ := strings.Cut(request, " ")
	mux, all := http.NewServeMux(), Routes(c, kv.CapabilitiesOf(nil, c))
	for _, r := range all {
		mux.HandleFunc(r.Method+" "+r.Path, handler(&r))
	}
	mux.HandleFunc(httpapi.Prefix, httpapi.NoRoute(all))
	w := httptest.NewRecorder()
	mux.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), method, path, strings.NewReader(body)))
	if !json.Valid(w.Body.Bytes()) || w.Header().Get("Content-Type") != "application/json" {
		t.Errorf("%s %s: no JSON: %s", method, path, w.Body)
	}
	return w
}

func TestChanges(t *testing.T) {
	for _, c := range []struct {
		path, body string
		status     int
		done, want string
	}{
		{"add", `{"peer_addrs":["h:1"],"name":"n9"}`, 200, "add n9 [h:1] learner=true", `{"member":{"id":"b0","name":"n9","learner":true,"peer_addrs":["h:1"],"client_addrs":[]}}`},
		{"add", `{"peer_addrs":["[::1]:2380","10.0.0.4:2380"]}`, 200, "add  [[::1]:2380 10.0.0.4:2380] learner=true", ""},
		{"add", `{}`, 400, "", "peer_addrs is empty"},
		{"add", `{"peer_addrs":["h"]}`, 400, "", "must be HOST:PORT"},
		{"add", `{"peer_addrs":["http://h:1"]}`, 400, "", "must be HOST:PORT"},
		{"add", `{"peer_addrs":["::1:1"]}`, 400, "", "must be HOST:PORT"},
		{"add", `{"peer_addrs":["h:0"]}`, 400, "", "must be HOST:PORT"},
		{"add", `{"peer_addrs":[":1"]}`, 400, "", "must be HOST:PORT"},
		{"promote", `{"member":"n3"}`, 200, "promote a3", `"learner":false`},
		{"promote", `{"member":"A3"}`, 200, "promote a3", `"id":"a3"`},
		{"promote", `{"member":"nx"}`, 404, "", `"message":"member not found: nx","next":"check the name or ID`},
		{"promote", `{"member":"twin"}`, 409, "", `"next":"use one of the IDs a4, a5"`},
		{"promote", `{}`, 400, "", "missing member"},
		{"promote", ``, 400, "", "missing member"},
		{"promote", `{"member":7}`, 400, "", "invalid request body"},
		{"promote", `{"member":"n3"} {}`, 400, "", "unexpected data after the JSON value"},
		{"promote", `{"id":"a3"}`, 400, "", "unknown field"},
		{"remove", `{"member":"a4"}`, 200, "remove a4", `"name":"twin"`},
		{"remove", `{"member":"n1"}`, 200, "move to 0,remove a1", `"name":"n1"`},
		{"move-leader", `{"member":"n2"}`, 200, "move to a2", `"name":"n1"`},
		{"move-leader", ``, 200, "move to 0", `"name":"n1"`},
		{"move-leader", `{"member":"n3"}`, 409, "", "is a learner"},
		{"leave", ``, 200, "leave", `"name":"n1"`},
		{"leave", `{"member":"a1"}`, 200, "leave", ""},
		{"leave", `{"member":"n2"}`, 409, "", "this member is n1 (a1), not n2; nothing was done"},
	} {
		f := new(fakeCluster)
		w := request(t, f, "POST /v1/cluster/"+c.path, c.body)
		if w.Code != c.status || strings.Join(f.done, ",") != c.done || !strings.Contains(w.Body.String(), c.want) {
			t.Errorf("%s %s: %d %s, did %q", c.path, c.body, w.Code, w.Body, f.done)
		}
	}
}

func TestRepeatedRemovalWaitsForCompletion(t *testing.T) {
	for pending, want := range map[error]error{kv.ErrTimeout: kv.ErrUnavailable, nil: kv.ErrMemberNotFound} {
		a := &api{cluster: new(fakeCluster), caps: kv.Capabilities{AwaitMemberChanges: func(context.Context) error { return pending }}}
		if _, err := a.remove(t.Context(), &wire.MemberRef{Member: "gone"}); !errors.Is(err, want) {
			t.Errorf("error %v, want %v", err, want)
		}
	}
}

func TestStatus(t *testing.T) {
	w := request(t, new(fakeCluster), "GET /v1/cluster/status", "")
	var s wire.Status
	if err := json.Unmarshal(w.Body.Bytes(), &s); err != nil || w.Code != 200 {
		t.Fatal(w.Code, err)
	}
	if s.Cluster != "c" || s.Leader != "a1" || s.Asked != "a1" || s.Term != 7 || s.Health.Voters != 4 || s.Health.VotersUp != 3 ||
		!s.Health.Serving || s.Alarms[0] != (wire.Alarm{Member: "a2", Type: "NOSPACE"}) || len(s.Members) != 5 || len(s.Health.Notes) == 0 {
		t.Errorf("%s", w.Body)
	}
	want := wire.Report{
		Role: "leader", Term: 7, Committed: 12, Applied: 11, Revision: 5, Hash: "deadbeefdeadbeef", Version: "1.2.3", Up: 60_000,
		Disk: wire.Disk{WriteP99Micros: 1500, FreeBytes: 2000, Full: true}, Memory: wire.Memory{StateBytes: 100, ResidentBytes: 1000},
	}
	none := wire.Latencies{Cells: []wire.Bucket{}}
	want.Load, want.Wrong = wire.Load{LogWrites: none, Reads: wire.Calls{Latencies: none}, Writes: wire.Calls{Latencies: none}}, []wire.Problem{}
	if s.Members[0].Report == nil || !reflect.DeepEqual(*s.Members[0].Report, want) || !s.Members[0].Answered {
		t.Errorf("%+v", s.Members[0].Report)
	}
	gone := s.Members[1]
	if gone.Answered || gone.Report != nil || gone.Error != "refused" || gone.SilentMillis != 90_000 || gone.LagEntries != 3 || gone.LagMillis != 2000 || gone.RoundTripMicros != 250 {
		t.Errorf("%+v", gone)
	}
}

func TestMembersAndAutopilot(t *testing.T) {
	f := &fakeCluster{pilot: kv.Autopilot{Enabled: true, Voters: 3, DeadAfter: time.Minute}}
	if w := request(t, f, "GET /v1/cluster/members", ""); !strings.HasPrefix(w.Body.String(), `{"members":[{"id":"a1","name":"n1","learner":false,"peer_addrs":["h1:1"],"client_addrs":["h1:2"]},`) {
		t.Errorf("%s", w.Body)
	}
	if w := request(t, f, "GET /v1/cluster/autopilot", ""); w.Body.String() != `{"enabled":true,"voters":3,"dead_after_ms":60000,"leader":"a1","judgement":["well"]}`+"\n" {
		t.Errorf("%s", w.Body)
	}
	if w := request(t, f, "PUT /v1/cluster/autopilot", `{"voters":5}`); w.Code != 200 || f.pilot != (kv.Autopilot{Enabled: true, Voters: 5, DeadAfter: time.Minute}) {
		t.Errorf("%s, %+v", w.Body, f.pilot)
	}
	if w := request(t, f, "PUT /v1/cluster/autopilot", `{"enabled":false,"dead_after_ms":1000}`); w.Code != 200 || f.pilot != (kv.Autopilot{Voters: 5, DeadAfter: time.Second}) {
		t.Errorf("%s, %+v", w.Body, f.pilot)
	}
	f.err = kv.ErrNoLeader
	if w := request(t, f, "PUT /v1/cluster/autopilot", `{}`); w.Code != 503 {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}

func TestReads(t *testing.T) {
	f := &fakeCluster{reads: kv.ReadRules{History: time.Minute, HistoryBytes: 5}}
	if w := request(t, f, "GET /v1/cluster/reads", ""); w.Body.String() != `{"leader_reads":false,"history_ms":60000,"history_bytes":5}`+"\n" {
		t.Errorf("%s", w.Body)
	}
	if w := request(t, f, "PUT /v1/cluster/reads", `{"leader_reads":true}`); w.Code != 200 || f.reads != (kv.ReadRules{LeaderReads: true, History: time.Minute, HistoryBytes: 5}) {
		t.Errorf("%s, %+v", w.Body, f.reads)
	}
	if w := request(t, f, "PUT /v1/cluster/reads", `{"history_ms":0,"history_bytes":7}`); w.Code != 200 || f.reads != (kv.ReadRules{LeaderReads: true, HistoryBytes: 7}) {
		t.Errorf("%s, %+v", w.Body, f.reads)
	}
	f.err = kv.ErrNoLeader
	if w := request(t, f, "PUT /v1/cluster/reads", `{}`); w.Code != 503 {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}

// TestMinimalCluster checks the errors of a cluster without capabilities.
func TestMinimalCluster(t *testing.T) {
	for _, r := range []string{"GET status", "GET autopilot", "PUT autopilot", "GET reads", "PUT reads", "POST leave"} {
		method, path, _ := strings.Cut(r, " ")
		if w := request(t, struct{ kv.Cluster }{new(fakeCluster)}, method+" /v1/cluster/"+path, ""); w.Code != http.StatusNotImplemented {
			t.Errorf("%s: %d %s", r, w.Code, w.Body)
		}
	}
}

func TestNoRoute(t *testing.T) {
	w := request(t, new(fakeCluster), "DELETE /v1/cluster/autopilot", "")
	if w.Code != http.StatusMethodNotAllowed || w.Header().Get("Allow") != "GET, HEAD, PUT" {
		t.Errorf("%d %v", w.Code, w.Header())
	}
	if w := request(t, new(fakeCluster), "GET /v1/cluster/state", ""); w.Code != http.StatusNotFound || !strings.Contains(w.Body.String(), "GET /v1/cluster/status") {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}

// TestRights checks that changes need the right to manage the cluster, and
// reads only any user.
func TestRights(t *testing.T) {
	for _, r := range Routes(new(fakeCluster), kv.Capabilities{}) {
		if strings.HasPrefix(r.Path, "/v1/auth/") {
			continue // see TestTokenRights
		}
		want := kv.ManageCluster
		if r.Path == "/v1/cluster/callers" {
			want = kv.ReadTelemetry
		} else if r.Method == http.MethodGet || strings.HasPrefix(r.Path, "/v1/cluster/schemas") { // the member knows the owner of a schema
			want = kv.AnyUser
		} else if r.Path == "/v1/cluster/backups" { // a schedule sends all data to its destination
			want = kv.ScheduleBackups
		}
		if r.Right != want {
			t.Errorf("%s %s asks for %v", r.Method, r.Path, r.Right)
		}
	}
}

// TestDescription checks that api/openapi.yaml describes the fields of responses.
func TestDescription(t *testing.T) {
	data, err := os.ReadFile("../../../../api/openapi.yaml")
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{"cluster/status", "cluster/members", "cluster/autopilot", "auth/tokens"} {
		w := request(t, &fakeTokenStore{}, "GET /v1/"+path, "")
		for _, field := range regexp.MustCompile(`"([a-z_0-9]+)":`).FindAllStringSubmatch(w.Body.String(), -1) {
			if !strings.Contains(string(data), " "+field[1]+":") {
				t.Errorf("the field %s of %s is not described", field[1], path)
			}
		}
	}
}

// FuzzRead decodes random request bodies.
func FuzzRead(f *testing.F) {
	for _, seed := range []string{"", "{}", `{"member":"n1"}`, `{"member":"n1"}x`, "[", `{"member":{}}`, "null"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, body string) {
		var which wire.MemberRef
		if err := httpapi.DecodeJSON([]byte(body), &which); err != nil && kv.CodeOf(err) != kv.InvalidArgument {
			t.Errorf("%q: %v", body, err)
		}
	})
}

// A number of milliseconds that does not fit into a duration must not become a short duration.
func TestDurationOverflow(t *testing.T) {
	for route, field := range map[string]string{"PUT /v1/cluster/reads": "history_ms", "PUT /v1/cluster/autopilot": "dead_after_ms"} {
		for _, millis := range []string{"18446744075710", "4611686018427387904", "-18446744071710"} {
			w := request(t, &fakeCluster{}, route, `{"`+field+`":`+millis+`}`)
			if w.Code != 400 || !strings.Contains(w.Body.String(), field) {
				t.Errorf("%s with %s ms: %d %s, want 400", route, millis, w.Code, w.Body)
			}
		}
	}
}
