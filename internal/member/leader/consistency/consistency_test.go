package consistency

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/concord-kv/concord/kv"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func voter(id kv.MemberID) kv.Member   { return kv.Member{ID: id} }
func learner(id kv.MemberID) kv.Member { return kv.Member{ID: id, Learner: true} }

func TestCompare(t *testing.T) {
	three := []kv.Member{voter(1), voter(2), voter(3)}
	five := []kv.Member{voter(1), voter(2), voter(3), voter(4), voter(5)}
	type hashes = map[kv.MemberID]uint64
	for name, test := range map[string]struct {
		members             []kv.Member
		hashes              hashes
		matching, differing []kv.MemberID
		noMajority          bool
	}{
		"all are equal":                     {three, hashes{1: 7, 2: 7, 3: 7}, []kv.MemberID{1, 2, 3}, nil, false},
		"one does not respond":              {three, hashes{1: 7, 2: 7}, []kv.MemberID{1, 2}, nil, false},
		"one differs":                       {three, hashes{1: 7, 2: 8, 3: 7}, []kv.MemberID{1, 3}, []kv.MemberID{2}, false},
		"two differ, one does not respond":  {three, hashes{1: 7, 2: 8}, nil, nil, true},
		"all differ":                        {three, hashes{1: 7, 2: 8, 3: 9}, nil, nil, true},
		"only one responds":                 {three, hashes{1: 7}, nil, nil, false},
		"none responds":                     {three, nil, nil, nil, false},
		"two of five have another hash":     {five, hashes{1: 8, 2: 7, 3: 8, 4: 7, 5: 7}, []kv.MemberID{2, 4, 5}, []kv.MemberID{1, 3}, false},
		"two of five have two other hashes": {five, hashes{1: 8, 2: 7, 3: 9, 4: 7, 5: 7}, []kv.MemberID{2, 4, 5}, []kv.MemberID{1, 3}, false},
		"two against two of five":           {five, hashes{1: 8, 2: 7, 3: 8, 4: 7}, nil, nil, true},
		"a learner differs":                 {[]kv.Member{voter(1), learner(2)}, hashes{1: 7, 2: 8}, []kv.MemberID{1}, []kv.MemberID{2}, false},
		"learners do not count":             {[]kv.Member{voter(1), voter(2), learner(3), learner(4)}, hashes{1: 7, 2: 8, 3: 8, 4: 8}, nil, nil, true},
		"a learner against one voter":       {[]kv.Member{voter(1), voter(2), learner(3)}, hashes{1: 7, 3: 8}, nil, nil, false},
		"hash of a removed member":          {three, hashes{1: 7, 2: 7, 3: 7, 9: 8}, []kv.MemberID{1, 2, 3}, nil, false},
	} {
		got := Compare(test.members, test.hashes)
		slices.Sort(got.Differing)
		if !slices.Equal(got.Matching, test.matching) {
			t.Errorf("%s: matching members are %v, want %v", name, got.Matching, test.matching)
		}
		if !slices.Equal(got.Differing, test.differing) {
			t.Errorf("%s: differing members are %v, want %v", name, got.Differing, test.differing)
		}
		if got.NoMajority != test.noMajority {
			t.Errorf("%s: NoMajority is %v, want %v", name, got.NoMajority, test.noMajority)
		}
	}
}

func TestNextIndexes(t *testing.T) {
	members := []kv.Member{voter(1), voter(2), voter(3), learner(4)}
	for _, test := range []struct{ lastApplied, want []kv.Index }{
		{nil, nil},
		{[]kv.Index{12}, []kv.Index{12}},
		{[]kv.Index{700, 600, 900}, []kv.Index{512, 700}},
		{[]kv.Index{700, 700, 700, 5}, []kv.Index{512, 700}},
		{[]kv.Index{700, 5, 5, 700}, []kv.Index{5}},
		{[]kv.Index{512, 600}, []kv.Index{512}},
		{[]kv.Index{0, 600}, []kv.Index{512, 600}}, // the first member has no state yet
	} {
		responses := map[kv.MemberID]Hashes{}
		for i, index := range test.lastApplied {
			responses[kv.MemberID(i+1)] = Hashes{LastApplied: index}
		}
		if got := indexesUpTo(majorityApplied(members, responses)); !slices.Equal(got, test.want) {
			t.Errorf("last applied %v: next indexes are %v, want %v", test.lastApplied, got, test.want)
		}
	}
}

// fakeCluster is a Cluster, as member 1 sees it. A member without a hash does not respond.
type fakeCluster struct {
	members   []kv.Member
	connected []kv.MemberID
	// The results of LastCommitted; 0 means fakeLastApplied.
	committed    kv.Index
	committedErr error

	mu       sync.Mutex
	isLeader bool
	hashes   map[kv.MemberID]uint64
	// equalBefore is the first index at which the members have the hashes above. Before it, all
	// have the hash 0.
	equalBefore kv.Index
	behind      map[kv.MemberID]kv.Index // the other members have applied fakeLastApplied
	firstKnown  map[kv.MemberID]kv.Index // a member has no hashes before this index
	alarms      []kv.Alarm
	alarmErr    error // result of SetAlarm
	cleared     []kv.Alarm
	quarantined []kv.MemberID
}

const fakeLastApplied = 1000

func (c *fakeCluster) LastApplied() kv.Index { return fakeLastApplied }

func (c *fakeCluster) LastCommitted(context.Context) (kv.Index, error) {
	return cmp.Or(c.committed, fakeLastApplied), c.committedErr
}

func (c *fakeCluster) Quarantine(_ context.Context, m kv.Member, _ kv.Index) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !slices.Contains(c.quarantined, m.ID) {
		c.quarantined = append(c.quarantined, m.ID)
	}
}

func (c *fakeCluster) Members() []kv.Member { return c.members }

func (c *fakeCluster) Connected(id kv.MemberID) bool { return slices.Contains(c.connected, id) }

func (c *fakeCluster) IsLeader() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.isLeader
}

func (c *fakeCluster) Alarms() []kv.Alarm {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.alarms)
}

func (c *fakeCluster) Hashes(_ context.Context, m kv.Member, at []kv.Index) (Hashes, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	hash, ok := c.hashes[m.ID]
	if !ok {
		return Hashes{}, errors.New("no response")
	}
	h := Hashes{Member: m.ID, LastApplied: cmp.Or(c.behind[m.ID], fakeLastApplied), At: map[kv.Index]uint64{}}
	for _, i := range at {
		switch {
		case i > h.LastApplied || i < c.firstKnown[m.ID]:
		case i < c.equalBefore:
			h.At[i] = 0
		default:
			h.At[i] = hash
		}
	}
	return h, nil
}

func (c *fakeCluster) SetAlarm(_ context.Context, a kv.Alarm, raised bool) (bool, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.alarmErr != nil {
		return false, c.alarmErr
	}
	i := slices.Index(c.alarms, a)
	if raised == (i >= 0) {
		return false, nil
	}
	if raised {
		c.alarms = append(c.alarms, a)
	} else {
		c.alarms = slices.Delete(c.alarms, i, i+1)
		c.cleared = append(c.cleared, a)
	}
	return true, nil
}

func TestChecker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		operatorAlarm := kv.Alarm{Member: 2, Type: kv.AlarmCorrupt}
		mismatch := kv.Alarm{Member: 3, Type: kv.AlarmDataMismatch}
		removedMember := kv.Alarm{Member: 9, Type: kv.AlarmDataMismatch}
		c := &fakeCluster{
			members: []kv.Member{voter(1), voter(2), voter(3)}, isLeader: true,
			hashes: map[kv.MemberID]uint64{1: 7, 2: 7, 3: 7},
			alarms: []kv.Alarm{operatorAlarm, removedMember},
		}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- New(Config{Cluster: c, Interval: time.Second}).Run(ctx) }()
		for _, step := range []struct {
			name   string
			change func()
			checks int // number of comparisons before the alarms are checked
			want   []kv.Alarm
		}{
			{"equal states", func() {}, 3, []kv.Alarm{operatorAlarm}},
			{"member 3 differs", func() { c.hashes[3] = 8 }, 2, []kv.Alarm{operatorAlarm, mismatch}},
			{"member 3 was restored", func() { c.hashes[3] = 7 }, 2, []kv.Alarm{operatorAlarm}},
			{"member 3 differs, member 2 has just stopped", func() { c.hashes[3] = 8; delete(c.hashes, 2) }, 2, []kv.Alarm{operatorAlarm}},
			{"member 2 has stopped for longer", func() {}, 3, []kv.Alarm{operatorAlarm, NoMajorityAlarm()}},
			{"member 2 was started", func() { c.hashes[2] = 7 }, 2, []kv.Alarm{operatorAlarm, mismatch}},
			{"member 3 was restored, this member is a follower", func() { c.isLeader, c.hashes[3] = false, 7 }, 5, []kv.Alarm{operatorAlarm, mismatch}},
			{"alarms cannot be changed", func() { c.isLeader, c.alarmErr = true, kv.ErrNotLeader }, 3, []kv.Alarm{operatorAlarm, mismatch}},
			{"alarms can be changed", func() { c.alarmErr = nil }, 2, []kv.Alarm{operatorAlarm}},
		} {
			c.mu.Lock()
			step.change()
			c.mu.Unlock()
			time.Sleep(time.Duration(step.checks)*time.Second + time.Millisecond)
			synctest.Wait()
			if got := c.Alarms(); !slices.Equal(got, step.want) {
				t.Errorf("%s: alarms are %v, want %v", step.name, got, step.want)
			}
		}
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run: %v", err)
		}
	})
}

// TestAlarmsOfNewLeader runs a new Checker. The members are equal before index 900.
func TestAlarmsOfNewLeader(t *testing.T) {
	type hashes = map[kv.MemberID]uint64
	type behind = map[kv.MemberID]kv.Index
	thirdDiffers := hashes{1: 7, 2: 7, 3: 8, 4: 7, 5: 7}
	third := []kv.Alarm{MismatchAlarm(3)}
	for name, test := range map[string]struct {
		hashes       hashes
		behind       behind
		before, want []kv.Alarm
	}{
		"the member still differs":        {thirdDiffers, nil, third, third},
		"the member is before its fault":  {thirdDiffers, behind{3: 800}, third, third},
		"a majority is before the fault":  {thirdDiffers, behind{2: 800, 4: 800, 5: 800}, third, third},
		"another member is slow":          {thirdDiffers, behind{5: 800}, nil, third},
		"a slow member differs":           {thirdDiffers, behind{3: 950}, nil, third},
		"one of two slow members differs": {thirdDiffers, behind{2: 800, 3: 950}, nil, third},
		"there is still no majority":      {hashes{1: 7, 2: 7, 3: 8, 4: 8}, nil, []kv.Alarm{NoMajorityAlarm()}, []kv.Alarm{NoMajorityAlarm()}},
	} {
		c := &fakeCluster{
			members: []kv.Member{voter(1), voter(2), voter(3), voter(4), voter(5)},
			hashes:  test.hashes, behind: test.behind, equalBefore: 900, alarms: slices.Clone(test.before),
		}
		checker := New(Config{Cluster: c})
		for range 5 {
			checker.check(t.Context())
		}
		if !slices.Equal(c.alarms, test.want) || len(c.cleared) > 0 {
			t.Errorf("%s: alarms are %v after %v were cleared, want %v and none cleared", name, c.alarms, c.cleared, test.want)
		}
	}
}

func TestQuarantineNeedsNoCommit(t *testing.T) {
	c := &fakeCluster{
		members: []kv.Member{voter(1), voter(2), voter(3)}, hashes: map[kv.MemberID]uint64{1: 8, 2: 7, 3: 7}, alarmErr: kv.ErrNotLeader,
	}
	checker := New(Config{Cluster: c})
	checker.check(t.Context())
	checker.check(t.Context())
	if !slices.Equal(c.quarantined, []kv.MemberID{1}) {
		t.Errorf("quarantined members are %v, want the leader", c.quarantined)
	}
}

func TestAwaitMatch(t *testing.T) {
	type hashes = map[kv.MemberID]uint64
	for name, test := range map[string]struct {
		hashes  hashes
		applied kv.Index
		want    bool
	}{
		"equal":                 {hashes{1: 7, 2: 7}, 1000, true},
		"equal and slow":        {hashes{1: 7, 2: 7, 3: 7}, 900, true},
		"before the difference": {hashes{1: 7, 2: 7, 3: 7}, 899, false},
		"different":             {hashes{1: 8, 2: 7, 3: 7}, 1000, false},
		"alone":                 {hashes{1: 7}, 1000, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := &fakeCluster{
				members: []kv.Member{voter(1), voter(2), voter(3)},
				hashes:  test.hashes, equalBefore: 900, behind: map[kv.MemberID]kv.Index{1: test.applied},
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			if got := AwaitMatch(ctx, c, 1, func() kv.Index { return 900 }, time.Second); got != test.want {
				t.Errorf("%s: got %v, want %v", name, got, test.want)
			}
		})
	}
}

// Only the leader still has a hash for the index of a slow member. That member needs the snapshot
// of the majority.
func TestSlowMemberStartsNoDispute(t *testing.T) {
	c := New(Config{Cluster: &fakeCluster{
		members: []kv.Member{voter(1), voter(2), voter(3)}, isLeader: true, hashes: map[kv.MemberID]uint64{1: 7, 2: 7, 3: 8},
		behind: map[kv.MemberID]kv.Index{3: 300}, firstKnown: map[kv.MemberID]kv.Index{2: 600},
	}})
	for round := range 4 {
		c.check(t.Context())
		if c.FoundNoMajority() {
			t.Fatalf("round %d has found a dispute, although a majority matches at a later index", round)
		}
	}
}

func TestEarlierMatchEndsNoDispute(t *testing.T) {
	f := &fakeCluster{
		members: []kv.Member{voter(1), voter(2), voter(3)}, isLeader: true, hashes: map[kv.MemberID]uint64{1: 7, 2: 8},
		equalBefore: 900, behind: map[kv.MemberID]kv.Index{3: 300},
	}
	c := New(Config{Cluster: f})
	c.check(t.Context())
	c.check(t.Context())
	f.hashes = map[kv.MemberID]uint64{1: 7, 3: 7}
	for round := range 4 {
		c.check(t.Context())
		if !c.FoundNoMajority() {
			t.Fatalf("round %d has ended the dispute", round)
		}
	}
}

// After a majority has returned to old copies, its leader can have the term of an earlier leader.
// Raft then sees no conflict on the member that has kept the lost entries, and that member has no
// hash for the old indexes.
func TestMemberWithEntriesThatWereNeverCommitted(t *testing.T) {
	const ahead = fakeLastApplied + 20
	for name, test := range map[string]struct {
		committed kv.Index
		err       error
		want      []kv.MemberID
	}{
		"lost entries":              {want: []kv.MemberID{3}},
		"the leader applies slowly": {committed: ahead},
		"the leader was replaced":   {err: kv.ErrUnavailable},
	} {
		c := &fakeCluster{
			members: []kv.Member{voter(1), voter(2), voter(3)}, committed: test.committed, committedErr: test.err,
			hashes: map[kv.MemberID]uint64{1: 7, 2: 7, 3: 8},
			behind: map[kv.MemberID]kv.Index{3: ahead}, firstKnown: map[kv.MemberID]kv.Index{3: ahead},
		}
		checker := New(Config{Cluster: c})
		for range 3 {
			checker.check(t.Context())
		}
		if !slices.Equal(c.quarantined, test.want) || len(c.alarms) != len(test.want) {
			t.Errorf("%s: quarantined %v with the alarms %v, want %v", name, c.quarantined, c.alarms, test.want)
		}
	}
}

func TestSkippedMemberIsReported(t *testing.T) {
	type indexes = map[kv.MemberID]kv.Index
	two, three := map[kv.MemberID]uint64{1: 7, 2: 7}, map[kv.MemberID]uint64{1: 7, 2: 7, 3: 7}
	for name, test := range map[string]struct {
		cluster *fakeCluster
		want    string
	}{
		"down":   {&fakeCluster{hashes: two}, "<nil>"},
		"silent": {&fakeCluster{hashes: two, connected: []kv.MemberID{3}}, "3 is not compared: it is connected"},
		"behind": {&fakeCluster{hashes: three, behind: indexes{3: 300}}, "<nil>"},
		"far behind": {&fakeCluster{hashes: three, behind: indexes{3: 300}, firstKnown: indexes{1: 600, 2: 600}},
			"3 is not compared: it is so far"},
	} {
		test.cluster.members = []kv.Member{voter(1), voter(2), voter(3)}
		c := New(Config{Cluster: test.cluster})
		c.check(t.Context()) // chooses the indexes
		c.failure = nil
		c.check(t.Context())
		if !strings.Contains(fmt.Sprint(c.failure), test.want) {
			t.Errorf("%s: the round ends with %v, want %q", name, c.failure, test.want)
		}
	}
}
