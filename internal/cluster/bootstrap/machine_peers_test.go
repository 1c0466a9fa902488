package bootstrap

import "testing"

// listedMember returns a member of the given cluster. It has the first of the names.
func listedMember(t *testing.T, cluster, id, origin uint64, names ...string) *Machine {
	t.Helper()
	set := Settings{Name: names[0], Origin: origin, Peers: map[string][]string{}}
	for _, name := range names {
		set.Peers[name] = []string{name + ":2380"}
	}
	m, err := NewMachine(set, MemberRecord(cluster, id, names[0]), nil)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func TestSecondClusterWithAnotherList(t *testing.T) {
	other := listedMember(t, 1, 12, 0, "n2", "n1", "n3").Status()
	for name, test := range map[string]struct {
		own          *Machine
		found, stops bool
	}{
		"equal lists":               {listedMember(t, 2, 21, 0, "n1", "n2", "n3"), true, true},
		"restored from the other":   {listedMember(t, 2, 21, 1, "n1"), true, true},
		"default name":              {listedMember(t, 2, 21, 0, "n1"), true, false},
		"restored from a third one": {listedMember(t, 2, 21, 9, "n1"), true, false},
		"reused address":            {listedMember(t, 2, 21, 1, "x1", "x2"), false, false},
		"same cluster":              {listedMember(t, 1, 11, 0, "n1"), false, false},
	} {
		d := test.own.Step(Input{Received: other}).Duplicate
		if found, stops := d != nil, d != nil && !d.WarnOnly; found != test.found || stops != test.stops {
			t.Errorf("%s: got %+v, want found: %v, stops writes: %v", name, d, test.found, test.stops)
		}
	}
}

func TestCloneInTheList(t *testing.T) {
	own := listedMember(t, 1, 11, 0, "n1", "n2")
	if out := own.Step(Input{Received: listedMember(t, 1, 11, 0, "n2", "n1").Status()}); out.Clone == nil {
		t.Error("another process with the same ID is not reported")
	}
	for _, s := range []*Status{own.Status(), listedMember(t, 1, 12, 0, "n2", "n1").Status()} {
		if out := own.Step(Input{Received: s}); out.Clone != nil {
			t.Errorf("%s is reported as a clone", s.Name)
		}
	}
}
