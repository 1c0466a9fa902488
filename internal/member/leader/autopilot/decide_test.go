package autopilot

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/kv"
)

const contactTimeout, deadAfter = time.Second, time.Minute

// parseView parses the description of a cluster. Each word is a member: v1 is a voter
// and l1 a learner, with the ID 1 and the name n1. Options can follow:
//
//	:2s  silent for 2s
//	/9   not caught up, with a lag of 9 entries
//	=n2  has the name and address of n2
//	?    never started
//	@a   in zone a
//	~9ms round-trip time
//	!x   never (votes), demoted, or slow (cannot lead)
//	#    has just returned
//
// The first voter is the leader.
func parseView(t testing.TB, targetVoters int, text string) View {
	v := View{Term: 7, Enabled: true, TargetVoters: targetVoters, ContactTimeout: contactTimeout, DeadAfter: deadAfter}
	for _, word := range strings.Fields(text) {
		id := kv.MemberID(word[1] - '0')
		m := Member{CaughtUp: true, Steady: true, Member: kv.Member{ID: id, Name: fmt.Sprintf("n%d", id), Learner: word[0] == 'l'}}
		for rest := word[2:]; rest != ""; {
			end := strings.IndexAny(rest[1:], ":/=?@!~#") + 1
			if end == 0 {
				end = len(rest)
			}
			var err error
			switch option := rest[1:end]; rest[0] {
			case ':':
				m.SilentFor, err = time.ParseDuration(option)
			case '/':
				m.CaughtUp = false
				_, err = fmt.Sscan(option, &m.Lag)
			case '=':
				m.Name = option
			case '@':
				m.Zone = option
			case '~':
				m.RoundTrip, err = time.ParseDuration(option)
			case '!':
				m.NeverVote, m.Demoted, m.CannotLead = option == "never", option == "demoted", option == "slow"
			case '#':
				m.Steady = false
			case '?':
				m.Name = ""
			}
			if err != nil {
				t.Fatal(err)
			}
			rest = rest[end:]
		}
		m.PeerAddrs = []string{m.Name + ":2380"}
		if v.Self == 0 && !m.Learner {
			v.Self = id
		}
		v.Members = append(v.Members, m)
	}
	return v
}

// String returns the promoted (+), removed (-) and demoted (~) members.
func (a *Action) String() string {
	if a == nil {
		return "none"
	}
	text := fmt.Sprintf("+%d -%d", a.Promote, a.Remove)
	if len(a.Demote) > 0 {
		text += fmt.Sprintf(" ~%d", a.Demote)
	}
	return text
}

var decideTests = []struct {
	targetVoters int
	cluster      string
	action       string
	explanation  string // a part of it. "" means: empty if there is no action, otherwise not checked
}{
	// Learners are promoted so that the number of voters is odd.
	{3, "v1 v2 v3", "none", ""},
	{3, "v1 l2", "none", "n2 (2) has caught up, and will be promoted together with one more learner"},
	{3, "v1 l2 l3/9", "none", "n3 (3) becomes a voter when it has caught up: it lacks 9 entries; n2 (2) has caught up"},
	{3, "v1 l2 l3", "+[2 3] -[]", ""},
	{3, "v1 v2 l3", "+[3] -[]", "n3 (3) has caught up: promoted, so that the cluster has 3 of 3 voters"},
	{3, "v1 v2 l3/12", "none", "n3 (3) becomes a voter when it has caught up: it lacks 12 entries"},
	{3, "v1 v2 l3:2s", "none", "the cluster has 2 voters and needs 3: start another member"},
	{3, "v1 v2 v3 l4 l5", "none", ""},
	{5, "v1 v2 v3 l4", "none", "n4 (4) has caught up, and"},
	{5, "v1 v2 v3 l4 l5", "+[4 5] -[]", ""},
	{5, "v1 v2 v3:2s l4 l5", "+[4 5] -[]", ""},
	{5, "v1 v2 v3 v4 l5", "+[5] -[]", ""},
	{1, "v1 l2 l3", "none", ""},

	// A member has lost its data and has a new ID. It replaces its old identity without delay.
	{3, "v1 v2 v3:2s l4=n3", "+[4] -[3]", "n3 (4) has rejoined without its data and has caught up"},
	{3, "v1 v2 v3:2s l4=n3/100", "none", "n3 (4) has rejoined without its data, and gets its vote back when it has caught up: it lacks 100 entries"},
	{3, "v1 v2 v3:2s l4=n3/0", "none", "n3 (4) has rejoined without its data, and gets its vote back when it has caught up: it has not responded yet"},
	{3, "v1 v2 v3 l4=n3", "none", "n3 (3) is running, and another process has the same name and address"},
	{3, "v1 v2 v3:1500ms l4=n3", "none", "n3 (3) is running"},
	{3, "v1 v2 v3:2s l4=n3:2s", "none", "n3 (3) has not responded for 2s; after 1m, a learner can replace it"},
	{3, "v1 v2 v3:2m l4=n3:2s l5", "+[5] -[3]", ""},
	{3, "v1 v2 v3:1m l4=n3/9 l5", "+[5] -[3]", ""},
	{3, "v1 v2 v3:1m l4=n3 l5", "+[4] -[3]", ""},
	{3, "v1 v2 v3:59s l4=n3/9 l5", "none", "n3 (4) has rejoined without its data"},
	{3, "v1 v2:2s v3:2s l4=n3", "none", "only 1 of 3 voters respond: without a majority, no change is possible"},
	{5, "v1 v2:2s v3:2s v4 v5 l6=n3 l7=n2", "+[6] -[3]", ""},

	// A learner replaces a dead voter.
	{3, "v1 v2 v3:59s l4", "none", "n3 (3) has not responded for 59s; after 1m, a learner can replace it"},
	{3, "v1 v2 v3:1m l4", "+[4] -[] ~[3]", "n3 (3) has not responded for 1m: n4 (4) replaces it"},
	{3, "v1 v2 v3:1m l4/3", "none", "n3 (3) has not responded for 1m, and there is no learner that has caught up"},
	{3, "v1 v2 v3:1m l4:1100ms", "none", "there is no learner that has caught up"},
	{3, "v1 v2 v3:1m", "none", "there is no learner that has caught up"},
	{5, "v1 v2:2m v3 v4 v5:3m l6 l7", "+[6] -[] ~[5]", ""},
	{5, "v1 v2:2m v3 v4 v5:3m l6", "+[6] -[] ~[5]", ""},
	{3, "v1 v2:2m", "none", "only 1 of 2 voters respond"},

	// There are more voters than the target: the silent ones are demoted first.
	{3, "v1 v2 v3 v4", "+[] -[] ~[2]", "n2 (2) loses the vote"},
	{3, "v1 v2 v3 v4:2m", "+[] -[] ~[4]", "n4 (4) loses the vote, because the cluster has 4 voters and needs 3"},
	{3, "v1 v2 v3 v4:2m l5", "+[] -[] ~[4]", ""},
	{3, "v1 v2 v3 v4 v5:2m", "+[] -[] ~[5 2]", "n5 (5) and n2 (2) lose the vote"},
	{3, "v1 v2 v3 v4:3m v5:2m", "+[] -[] ~[4 5]", ""},
	{3, "v1 v2 v3 v4:30s v5:2m", "+[] -[] ~[5 4]", ""},

	// Dead learners are removed.
	{3, "v1 v2 v3 l4:59s", "none", ""},
	{3, "v1 v2 v3 l4:1m", "+[] -[4]", "n4 (4) has not responded for 1m and is not a voter: removed"},
	{3, "v1 v2 v3 l4:2m?", "none", "member 4 was added, but never started"},
	{3, "v1 v2 l3:2m?", "none", "the cluster has 2 voters and needs 3"},
	{3, "v1 v2 v3:2m? l4", "+[4] -[3]", ""},
}

func TestDecide(t *testing.T) {
	for _, test := range decideTests {
		d := Decide(parseView(t, test.targetVoters, test.cluster))
		if got := d.Action.String(); got != test.action {
			t.Errorf("%q, target %d: action is %s, want %s", test.cluster, test.targetVoters, got, test.action)
		}
		explanation := strings.Join(d.Explanation, "; ")
		if !strings.Contains(explanation, test.explanation) || test.explanation == "" && d.Action == nil && explanation != "" {
			t.Errorf("%q, target %d: explanation is %q, want %q", test.cluster, test.targetVoters, explanation, test.explanation)
		}
	}
}

// A machine that has lost its data and changed its address must not become a second voter with its
// name.
func TestLearnerReplacesItsNamesake(t *testing.T) {
	for cluster, want := range map[string][]kv.MemberID{"v1 v2 v3 v4:2m v5:1m l6=n5": {5}, "v1 v2 v3 v4:2m v5:9s l6=n5": nil} {
		v := parseView(t, 5, cluster)
		v.Members[5].PeerAddrs = []string{"moved:2380"}
		var got []kv.MemberID
		if a := Decide(v).Action; a != nil {
			got = a.Demote
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got the replaced voters %v, want %v", cluster, got, want)
		}
	}
}

// A new leader counts the old process of a machine as in contact at first.
func TestNewLearnerWaitsForItsNamesake(t *testing.T) {
	for cluster, want := range map[string]string{"v1 v2 v3 l4 l5=n3#": "none", "v1 v2 v3 l4 l5=n3": "+[4 5] -[]"} {
		v := parseView(t, 5, cluster)
		v.Members[4].PeerAddrs = []string{"moved:2380"}
		if got := Decide(v).Action.String(); got != want {
			t.Errorf("%s: got the action %s, want %s", cluster, got, want)
		}
	}
}

// A voter that is slow to apply the log still commits entries, but counts as failed. With a second
// failure, no member may be removed, so a demotion must restore the working majority first.
func TestDecideWithoutWorkingMajority(t *testing.T) {
	const waits = "only 1 of 3 voters work, so this change waits: "
	for _, test := range []struct {
		cluster     string
		action      string
		explanation string
	}{
		{"v1 v2 v3:9m l4=n3 l5", "+[5] -[] ~[2]", "(n2 does not apply the log in time): n5 (5) replaces it"},
		{"v1 v2 v3:9m? l5", "+[5] -[] ~[2]", "n5 (5) replaces it"},
		{"v1 v2 v3:9m l5", "+[5] -[] ~[3]", "n3 (3) has not responded for 9m: n5 (5) replaces it"},
		{"v1 v2 v3:9m l4=n3", "none", waits + "n3 (4) has rejoined without its data"},
	} {
		v := parseView(t, 3, test.cluster)
		v.Members[1].Fault, v.Members[1].FailedFor = replica.FaultApply, deadAfter
		d := Decide(v)
		action := d.Action.String()
		if explanation := strings.Join(d.Explanation, "; "); action != test.action || !strings.Contains(explanation, test.explanation) {
			t.Errorf("%q: got %s with the explanation %q, want %s with %q", test.cluster, action, explanation, test.action, test.explanation)
		}
	}
}

func TestDecideWithoutAction(t *testing.T) {
	for _, test := range []struct {
		name    string
		cluster string
		modify  func(*View)
		want    []string // the start of each line of the explanation
	}{
		{"disabled", "v1 v2 v3:1m l4", func(v *View) { v.Enabled = false }, []string{"the autopilot is off", "n3 (3) has not responded"}},
		{"disabled, no change necessary", "v1 v2 v3", func(v *View) { v.Enabled = false }, nil},
		{"change pending", "v1 v2 v3:1m l4", func(v *View) { v.ChangePending = true }, []string{"an earlier membership change"}},
	} {
		v := parseView(t, 3, test.cluster)
		test.modify(&v)
		d := Decide(v)
		if d.Action != nil {
			t.Errorf("%s: action is %v, want none", test.name, d.Action)
		}
		if !slices.EqualFunc(d.Explanation, test.want, strings.HasPrefix) {
			t.Errorf("%s: explanation is %q, want %q", test.name, d.Explanation, test.want)
		}
	}
}

// memberState contains everything about a member, except the leader, that affects Decide.
type memberState struct {
	learner      bool
	silentFor    time.Duration
	caughtUp     bool
	rejoins      int // index of the voter with the same name and address; 0: none
	neverStarted bool
}

// memberStates returns all states of a member, voters first.
func memberStates(maxIndex int) (states []memberState) {
	silences := []time.Duration{0, contactTimeout, 2 * contactTimeout, deadAfter}
	for _, silence := range silences {
		states = append(states, memberState{silentFor: silence, caughtUp: true})
	}
	for _, silence := range silences {
		for _, caughtUp := range []bool{true, false} {
			for rejoins := range maxIndex + 1 {
				states = append(states, memberState{learner: true, silentFor: silence, caughtUp: caughtUp, rejoins: rejoins})
			}
		}
	}
	return append(states, memberState{learner: true, silentFor: deadAfter, neverStarted: true})
}

// TestDecideForAllClusters checks the decision for all clusters of up to five members.
// Clusters that differ only in the order of their members are checked once.
func TestDecideForAllClusters(t *testing.T) {
	t.Parallel()
	clusters, actions := 0, 0
	for others := range 5 {
		states := memberStates(others)
		var addMembers func(v View, index, firstState int)
		addMembers = func(v View, index, firstState int) {
			for i := firstState; index <= others && i < len(states); i++ {
				s := states[i]
				if s.rejoins >= index || s.rejoins > 0 && v.Members[s.rejoins].Learner {
					continue
				}
				m := Member{SilentFor: s.silentFor, CaughtUp: s.caughtUp, Member: kv.Member{ID: kv.MemberID(index + 1), Name: fmt.Sprint(index), Learner: s.learner}}
				if s.rejoins > 0 {
					m.Name = fmt.Sprint(s.rejoins)
				}
				m.PeerAddrs = []string{m.Name}
				if s.neverStarted {
					m.Name = ""
				}
				next := v
				next.Members = append(slices.Clip(v.Members), m)
				addMembers(next, index+1, i)
			}
			if index <= others {
				return
			}
			for _, v.TargetVoters = range []int{1, 3, 5} {
				d := Decide(v)
				clusters++
				if d.Action != nil {
					actions++
					if err := checkAction(&v, d.Action); err != nil {
						t.Fatalf("%+v\naction %v: %v", v, d.Action, err)
					}
				}
			}
		}
		leader := Member{CaughtUp: true, Member: kv.Member{ID: 1, Name: "0", PeerAddrs: []string{"0"}}}
		addMembers(View{Self: 1, Enabled: true, ContactTimeout: contactTimeout, DeadAfter: deadAfter, Members: []Member{leader}}, 1, 0)
	}
	t.Logf("%d actions for %d clusters", actions, clusters)
	if actions < clusters/20 {
		t.Errorf("%d actions for %d clusters, want at least 5 %%", actions, clusters)
	}
}

// checkAction checks an action against the rules of Decide, with an independent implementation.
func checkAction(v *View, a *Action) error {
	find := func(id kv.MemberID) *Member {
		i := slices.IndexFunc(v.Members, func(m Member) bool { return m.ID == id })
		return &v.Members[i]
	}
	var before, after []*Member // voters
	for i := range v.Members {
		m := &v.Members[i]
		promoted, removed := slices.Contains(a.Promote, m.ID), slices.Contains(a.Remove, m.ID)
		demoted := slices.Contains(a.Demote, m.ID)
		if !m.Learner {
			before = append(before, m)
		}
		if (!m.Learner || promoted) && !removed && !demoted {
			after = append(after, m)
		}
		if promoted && (!m.Learner || removed || !m.CaughtUp || m.SilentFor >= v.ContactTimeout || m.Name == "") {
			return fmt.Errorf("member %v cannot be promoted", m.ID)
		}
		if removed && (m.ID == v.Self || m.SilentFor < 2*v.ContactTimeout) {
			return fmt.Errorf("member %v is in contact and must not be removed", m.ID)
		}
		if removed && m.SilentFor < v.DeadAfter && !slices.ContainsFunc(a.Promote, func(id kv.MemberID) bool { return find(id).Name == m.Name }) {
			return fmt.Errorf("member %v is not dead and has not rejoined, and must not be removed", m.ID)
		}
	}
	shrinksToTarget := len(before) > v.TargetVoters && len(after) < len(before)
	for _, id := range a.Demote {
		if m := find(id); m.Learner || !shrinksToTarget && m.SilentFor < v.DeadAfter {
			return fmt.Errorf("member %v is not a dead voter, and must not be demoted", m.ID)
		}
	}
	toleratedFailures := func(voters []*Member) int {
		inContact := 0
		for _, m := range voters {
			if m.SilentFor < v.ContactTimeout {
				inContact++
			}
		}
		return inContact - len(voters)/2 - 1
	}
	switch from, to := toleratedFailures(before), toleratedFailures(after); {
	case from < 0:
		return fmt.Errorf("there was no majority in contact")
	case to < 0, to < from && !shrinksToTarget:
		return fmt.Errorf("the cluster tolerates %d failures after it, and %d before", to, from)
	}
	if len(after)%2 == 0 && len(after) != len(before) {
		return fmt.Errorf("the number of voters changes to %d, which is even", len(after))
	}
	if len(after) > len(before) && len(after) > v.TargetVoters || len(after) < len(before) && len(after) < v.TargetVoters {
		return fmt.Errorf("the number of voters changes from %d to %d, but the target is %d", len(before), len(after), v.TargetVoters)
	}
	for i, m := range after {
		for _, other := range after[:i] {
			if shareAddr(m, other) {
				return fmt.Errorf("members %v and %v are voters with the same address", m.ID, other.ID)
			}
		}
	}
	return nil
}
