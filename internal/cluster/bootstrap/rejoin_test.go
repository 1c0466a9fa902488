package bootstrap

import (
	"errors"
	"math/rand/v2"
	"testing"
)

// The only member of a restored cluster can have the name of a member that rejoins.
func TestFormerMemberFindsClusterThatUsesItsName(t *testing.T) {
	settings := Settings{ClusterName: "c", Name: "n1", Expect: 3, Addrs: []string{"a:1"}}
	restored, err := NewMachine(settings, MemberRecord(7, 1, "n1"), rand.Uint64)
	if err != nil {
		t.Fatal(err)
	}
	settings = Settings{ClusterName: "c", Name: "n1", Expect: 3, Addrs: []string{"b:1"}, JoinOnly: true, WasMember: true}
	former, err := NewMachine(settings, Record{ID: 2}, rand.Uint64)
	if err != nil {
		t.Fatal(err)
	}
	out := former.Step(Input{Received: restored.Status(), IsResponse: true})
	if _, found := errors.AsType[*ClusterExistsError](out.Err); !found {
		t.Errorf("got error %v, want that the cluster exists", out.Err)
	}
}
