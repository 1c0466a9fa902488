package backup

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/layout/revokedkey"
	"github.com/concord-kv/concord/internal/member/backups"
	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// accessModel knows which credentials have ended. A token, a password and a granted role each have
// a unique name.
type accessModel struct {
	*testing.T
	rng   *rand.Rand
	n     *member
	dir   string
	saved []savedAccess
	// works tests a credential. owner is the token or user that a restore must list if it revives
	// the credential.
	works     map[string]func(*auth.Tables) bool
	owner     map[string]string
	end       map[string][]byte // the command that ends it
	deadlines map[string]int64
	valid     map[string]bool
	retired   []machine.Fingerprint
	now       atomic.Int64 // the wall clock
}

type savedAccess struct {
	data    []byte
	valid   map[string]bool
	retired []machine.Fingerprint
}

func (m *accessModel) check(err error) {
	m.Helper()
	if err != nil {
		m.Fatal(err)
	}
}

func (m *accessModel) start() {
	m.n = startAt(m.T, m.dir, m.now.Load)
	m.n.put(m.T, "k", "waits for the replay", 0)
}

func (m *accessModel) add(name, owner string, end []byte, works func(*auth.Tables) bool) {
	m.works[name], m.owner[name], m.end[name], m.valid[name] = works, owner, end, true
}

func (m *accessModel) grant(step int) {
	name, id := fmt.Sprint("c", step), kv.TokenID{2, byte(step)}
	change := func(op auth.Op, hash string) []byte {
		return machine.EncodeAuth(nil, &auth.Change{Op: op, Name: name, Role: "root", Hash: hash})
	}
	if kind := m.rng.IntN(3); kind < 2 {
		ttl := time.Duration(kind*(1+m.rng.IntN(5))) * time.Hour
		m.n.propose(m.T, machine.EncodeCreateAccessToken(nil, &kv.NewAccessToken{ID: id, Name: name, TTL: ttl}))
		if ttl != 0 {
			m.deadlines[name] = m.now.Load() + ttl.Milliseconds()
		}
		m.add(name, name, machine.EncodeRevokeAccessToken(nil, id), func(t *auth.Tables) bool {
			_, exists := t.AccessToken(id)
			return exists && (t.Deadline(id.Mark()) == 0 || t.Deadline(id.Mark()) > m.now.Load())
		})
		return
	}
	m.n.propose(m.T, change(auth.AddUser, "first"))
	m.n.propose(m.T, change(auth.GrantRole, ""))
	m.add(name+" role", name, change(auth.RevokeRole, ""), func(t *auth.Tables) bool { return t.UserIsRoot(name) })
	m.add(name+" password", name, change(auth.SetPassword, "second"), func(t *auth.Tables) bool {
		hash, _ := t.Password(name)
		return hash == "first"
	})
}

func (m *accessModel) backUp() {
	var data bytes.Buffer
	_, err := backups.Create(m.Context(), &data, m.n)
	m.check(err)
	m.saved = append(m.saved, savedAccess{data.Bytes(), maps.Clone(m.valid), slices.Clone(m.retired)})
}

// restore uses a source that knows the newest state, or a single file.
func (m *accessModel) restore(knowsLater bool) {
	m.backUp()
	m.n.stop()
	from, ending := m.saved[m.rng.IntN(len(m.saved))], Ending{Now: time.UnixMilli(m.now.Load())}
	if knowsLater {
		newest, err := Load(bytes.NewReader(m.saved[len(m.saved)-1].data))
		m.check(err)
		later, err := newest.Access()
		newest.Close()
		m.check(err)
		ending.Later = []Access{later}
	}
	state, err := Load(bytes.NewReader(from.data))
	m.check(err)
	_, err = state.EndAccess(ending)
	m.check(err)
	tokens, users := state.Credentials().Tokens, state.Credentials().Users
	for name, owner := range m.owner {
		listed := !knowsLater && (slices.Contains(tokens, owner) || slices.Contains(users, owner))
		m.valid[name] = from.valid[name] && (m.valid[name] || listed)
	}
	if !knowsLater {
		m.retired, m.saved = slices.Clone(from.retired), []savedAccess{from}
	}
	m.dir = filepath.Join(m.TempDir(), "data")
	_, err = RestoreState(m.dir, func() (*State, error) { return state, nil }, Plan{})
	m.check(err)
	m.start()
}

func (m *accessModel) step(step int) {
	switch m.rng.IntN(12) {
	case 0, 1, 2, 3:
		m.grant(step)
	case 4, 5:
		if names := slices.DeleteFunc(slices.Sorted(maps.Keys(m.valid)), func(n string) bool { return !m.valid[n] }); len(names) > 0 {
			name := names[m.rng.IntN(len(names))]
			m.n.propose(m.T, m.end[name])
			m.valid[name] = false
		}
	case 6:
		m.now.Add(70 * time.Minute.Milliseconds()) // without cluster time, like downtime
	case 7:
		m.retired = append(m.retired, machine.Fingerprint{byte(step)})
		m.n.propose(m.T, machine.EncodeRetireKeys(nil, m.retired[len(m.retired)-1:]))
	case 8, 9:
		m.backUp()
	case 10:
		m.restore(m.rng.IntN(3) > 0)
	default:
		m.n.stop()
		_, err := Recover(m.dir, time.UnixMilli(m.now.Load()))
		m.check(err)
		m.start()
	}
}

func TestEndedAccessNeverReturns(t *testing.T) {
	for seed := range uint64(8) {
		m := &accessModel{
			T: t, rng: rand.New(rand.NewPCG(seed, 0)), works: map[string]func(*auth.Tables) bool{}, owner: map[string]string{},
			end: map[string][]byte{}, deadlines: map[string]int64{}, valid: map[string]bool{},
		}
		m.now.Store(time.Now().UnixMilli())
		m.dir = filepath.Join(t.TempDir(), "data")
		first := machine.New(machine.Options{})
		first.SetInitialLevel(machine.Level4)
		_, err := RestoreState(m.dir, func() (*State, error) { return &State{machine: first}, nil }, Plan{})
		m.check(err)
		m.start()
		m.n.propose(t, machine.EncodeBootstrapAuth(nil, kv.TokenID{1}))
		for step := range 60 {
			m.step(step)
			for name, works := range m.works {
				if deadline := m.deadlines[name]; deadline != 0 && deadline <= m.now.Load() {
					m.valid[name] = false
				}
				if got := works(m.n.m.AuthTables()); got != m.valid[name] {
					t.Fatalf("seed %d, step %d: %s works: %v", seed, step, name, got)
				}
			}
			if got := m.n.m.RetiredKeys(); !slices.Equal(got, m.retired) {
				t.Fatalf("seed %d, step %d: %d retired keys, want %d", seed, step, len(got), len(m.retired))
			}
		}
		m.n.stop()
	}
}

func TestRecoveryEndsLogins(t *testing.T) {
	dir, id := filepath.Join(t.TempDir(), "data"), kv.TokenID{3}
	createMemberDir(t, dir, 7, []kv.Member{{ID: 7, Name: "x"}, {ID: 8, Name: "lost", Learner: true}})
	n := startMember(t, dir)
	n.propose(t, machine.EncodeAuth(nil, &auth.Change{Op: auth.AddUser, Name: "alice", Hash: "hash"}))
	n.propose(t, machine.EncodeAuth(nil, &auth.Change{Op: auth.AddUser, Name: "root", Hash: "hash"}))
	n.propose(t, machine.EncodeAuth(nil, &auth.Change{Op: auth.AddRole, Role: "root"}))
	n.propose(t, machine.EncodeAuth(nil, &auth.Change{Op: auth.GrantRole, Name: "root", Role: "root"}))
	n.propose(t, machine.EncodeAuth(nil, &auth.Change{Op: auth.Enable}))
	caller := kv.Caller{User: "alice", AuthRevision: n.m.AuthTables().Revision()}
	n.propose(t, machine.EncodeAddLoginToken(nil, &kv.LoginToken{ID: id, TTL: time.Hour, Caller: caller}))
	if n.m.LoginToken(id.Mark()) == nil {
		t.Fatal("the login does not work before the recovery")
	}
	n.stop()
	_, err := Recover(dir, time.Now())
	must(t, err)
	if startMember(t, dir).m.LoginToken(id.Mark()) != nil {
		t.Error("the login works after the recovery")
	}
}

func TestNewClusterWithTheSameRootTokenContinuesNothing(t *testing.T) {
	withRoot := func(id byte, revision kv.Revision) Access {
		tables, err := auth.New().Bootstrap(kv.TokenID{id}, 0)
		must(t, err)
		return Access{tables: tables, revision: revision}
	}
	original, clock := withRoot(1, 500), kv.Revision(time.Now().UnixMicro())
	if !withRoot(1, clock).Continues(original) || withRoot(1, 900).Continues(original) || withRoot(2, clock).Continues(original) {
		t.Error("want only the restored cluster with the same token to continue the original")
	}
	replaced := withRoot(2, clock)
	replaced.revoked = []string{revokedkey.Of(kv.TokenID{1})}
	if !replaced.Continues(original) {
		t.Error("a cluster that has revoked the only token of the original does not continue it")
	}
}
