package rotation

import (
	"encoding/json"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/concord-kv/concord/kv"
)

// TestPartialSteps applies each step to a random part of the members, as if the others had crashed.
func TestPartialSteps(t *testing.T) {
	first, err := generate("prod", 0, false)
	if err != nil {
		t.Fatal(err)
	}
	for seed := range uint64(30) {
		random := rand.New(rand.NewPCG(seed, 0))
		states := slices.Repeat([]state{{Secrets: []string{first.Secret}, Authority: first.Authority}}, 3)
		created, theftAt := map[version]newKeys{}, random.IntN(12)
		for round := 0; ; round++ {
			members := make([]participant, len(states))
			for i, s := range states {
				members[i] = participant{Member: kv.Member{ID: kv.MemberID(i)}, report: report{Version: s.Next.Version, Phase: s.Phase}}
				for _, other := range states {
					if !slices.Contains(other.Secrets, s.Secrets[0]) {
						t.Fatalf("seed %d: a member rejects the secret of another one", seed)
					}
				}
			}
			hasTheft := slices.ContainsFunc(states, func(s state) bool { return s.Next.Version.Now })
			d, err := decide(kv.KeyRotation{Start: !hasTheft, Now: round >= theftAt}, members, nil)
			if err != nil || round > 200 {
				t.Fatalf("seed %d, round %d: %v", seed, round, err)
			}
			if d.step == kv.KeysChecked && len(d.targets) == 0 {
				checkOnly(t, states, created[d.version])
				break
			}
			if d.create {
				keys, _ := generate("prod", d.version.Number+1, round >= theftAt)
				keys.Version.Recipients = recipients(members)
				d.version, created[keys.Version] = keys.Version, keys
			}
			for _, p := range d.targets {
				if s := &states[p.ID]; d.step == kv.KeysInTransition || random.IntN(3) == 0 {
					continue
				} else if d.to != accepted {
					*s = s.advance()
				} else if *s, err = s.accept(created[d.version], "token"); err != nil {
					t.Fatalf("seed %d: %v", seed, err)
				}
			}
		}
	}
}

// A machine that is removed or skipped after the first step has the new keys.
func TestTheftRotationNeedsItsRecipients(t *testing.T) {
	members := []participant{{Member: kv.Member{ID: 1}}, {Member: kv.Member{ID: 2}}, {Member: kv.Member{ID: 3}}}
	v := version{Number: 1, Now: true, Secret: "s", Authority: "a", Recipients: recipients(members)}
	for at := accepted; at < checked; at++ {
		for i := range members {
			members[i].report = report{Version: v, Phase: at}
		}
		if d, err := decide(kv.KeyRotation{Start: true, Now: true}, members, nil); err != nil || d.create {
			t.Errorf("phase %d, all members: got %+v and %v, want the next step", at, d, err)
		}
		for _, now := range []bool{false, true} {
			if d, err := decide(kv.KeyRotation{Start: true, Now: now}, members[:2], nil); err != nil || !d.create || !d.now {
				t.Errorf("phase %d, without a member: got %+v and %v, want other keys without a transition period", at, d, err)
			}
		}
		if _, err := decide(kv.KeyRotation{Finish: true}, members[:2], nil); !errors.Is(err, errExposed) {
			t.Errorf("phase %d, without a member: got the error %v, want %v", at, err, errExposed)
		}
	}
}

func checkOnly(t *testing.T, states []state, keys newKeys) {
	t.Helper()
	for _, s := range states {
		if !keys.Version.Now || !slices.Equal(s.Secrets, []string{keys.Secret}) || s.Authority != keys.Authority {
			t.Fatalf("a member has the state %+v, want only the keys %+v", s, keys)
		}
	}
}

// FuzzAccept passes messages of other members to a member.
func FuzzAccept(f *testing.F) {
	keys, err := generate("prod", 1, false)
	if err != nil {
		f.Fatal(err)
	}
	valid, _ := json.Marshal(request{Keys: &keys})
	f.Add(valid)
	f.Add([]byte(`{"keys":{"version":{"number":1}}}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		var r request
		if json.Unmarshal(data, &r) != nil || r.Keys == nil {
			return
		}
		next, err := state{Secrets: []string{keys.Secret}, Authority: keys.Authority}.accept(*r.Keys, "token")
		if err == nil && (next.Secrets[0] != keys.Secret || next.Authority.Key != keys.Authority.Key) {
			t.Errorf("the message has replaced the keys in use: %+v", next)
		}
	})
}
