package start

import (
	"testing"

	"github.com/concord-kv/concord/internal/storage/memberfile"
)

func TestDecisions(t *testing.T) {
	member := func(change func(*Facts)) Facts {
		f := Facts{File: memberfile.File{ID: 1, ClusterID: 2}, HasLog: true}
		change(&f)
		return f
	}
	var (
		single = Options{Heal: true}
		list   = Options{HasPeers: true}
		named  = Options{HasPeers: true, Discovers: true}
		server = Options{HasPeers: true, Heal: true}
		rejoin = Options{HasPeers: true, Heal: true, Rejoin: true}
		keep   = Options{HasPeers: true, Heal: true, KeepData: true}
		etcd   = Options{HasPeers: true, Heal: true, OperatorManaged: true}

		intact   = member(func(*Facts) {})
		joining  = Facts{File: memberfile.File{ID: 1, JoinOnly: true}}
		removed  = member(func(f *Facts) { f.File.Left = true })
		absent   = member(func(f *Facts) { f.File.Left, f.File.RejoinAt = true, []string{"a"} })
		differs  = member(func(f *Facts) { f.File.DataMismatch = true })
		lost     = member(func(f *Facts) { f.File.LogLost = true })
		noLog    = member(func(f *Facts) { f.HasLog = false })
		mixed    = member(func(f *Facts) { f.Damage = MixedFiles })
		damaged  = member(func(f *Facts) { f.Damage = DamagedFiles })
		replaced = member(func(f *Facts) { f.Damage, f.Answer = DamagedFiles, Replaceable })
		needed   = member(func(f *Facts) { f.Damage, f.Answer = DamagedFiles, MayBeNeeded })
		unique   = member(func(f *Facts) { f.Damage, f.Answer, f.File.DataMismatch = DamagedFiles, Replaceable, true })
		split    = member(func(f *Facts) { f.Damage, f.Answer, f.Conflict = DamagedFiles, Replaceable, true })
		cutOff   = member(func(f *Facts) { f.File.Left, f.Conflict = true, true })
		twice    = member(func(f *Facts) { f.Damage, f.Answer, f.HealedRecently = DamagedFiles, Replaceable, true })
	)
	for name, tc := range map[string]struct {
		facts   Facts
		options Options
		want    Decision
	}{
		"empty directory":         {Facts{Identity: Missing}, single, Decision{Run, New, false}},
		"forming":                 {Facts{File: memberfile.File{ID: 1}}, named, Decision{Run, New, false}},
		"intact":                  {intact, server, Decision{Run, Intact, false}},
		"intact with rejoin":      {intact, rejoin, Decision{Run, Intact, false}},
		"joining":                 {joining, list, Decision{Wait, Joining, false}},
		"joining without peers":   {joining, single, Decision{Refuse, Joining, false}},
		"removed from a list":     {removed, server, Decision{Refuse, Removed, false}},
		"removed with a name":     {removed, named, Decision{Discard, Removed, true}},
		"removed with rejoin":     {removed, rejoin, Decision{Discard, Removed, false}},
		"absent":                  {absent, list, Decision{Discard, RemovedWhileAbsent, true}},
		"differs":                 {differs, server, Decision{Run, Intact, false}},
		"differs with rejoin":     {differs, rejoin, Decision{Discard, Differs, false}},
		"lost entries":            {lost, list, Decision{Refuse, LostEntries, false}},
		"lost entries, healing":   {lost, server, Decision{Wait, LostEntries, false}},
		"lost entries, etcd":      {lost, etcd, Decision{Refuse, LostEntries, false}},
		"no log":                  {noLog, single, Decision{Refuse, LostLog, false}},
		"no identity":             {Facts{Identity: Missing, Used: true}, server, Decision{Refuse, LostIdentity, false}},
		"previous identity":       {member(func(f *Facts) { f.Identity = Unreadable }), server, Decision{Wait, LostIdentity, false}},
		"mixed":                   {mixed, server, Decision{Refuse, Mixed, false}},
		"damaged":                 {damaged, server, Decision{Wait, Damaged, false}},
		"damaged with rejoin":     {damaged, rejoin, Decision{Discard, Damaged, false}},
		"damaged and replaceable": {replaced, server, Decision{Discard, Damaged, true}},
		"damaged and needed":      {needed, server, Decision{Refuse, Damaged, false}},
		"damaged and kept":        {replaced, keep, Decision{Refuse, Damaged, false}},
		"damaged and different":   {unique, server, Decision{Refuse, Damaged, false}},
		"damaged after a split":   {split, server, Decision{Refuse, Damaged, false}},
		"removed after a split":   {cutOff, named, Decision{Discard, Removed, false}},
		"discardable with rejoin": {member(func(f *Facts) { f.Discardable = true }), rejoin, Decision{Discard, Differs, false}},
		"other owner":             {member(func(f *Facts) { f.OtherOwner = true }), rejoin, Decision{Refuse, OtherOwner, false}},
		"joining at an address":   {Facts{File: memberfile.File{ID: 1, RejoinAt: []string{"a"}}}, list, Decision{Wait, Joining, false}},
		"damaged twice":           {twice, server, Decision{Refuse, Damaged, false}},
	} {
		if got := Decide(tc.facts, tc.options); got != tc.want {
			t.Errorf("%s: %+v, want %+v", name, got, tc.want)
		}
	}
}

// everyStart calls check with each combination of facts and options.
func everyStart(check func(Facts, Options)) {
	var f Facts
	var o Options
	var hasCluster, hasAddrs bool
	flags := []*bool{
		&hasCluster, &hasAddrs, &f.File.Left, &f.File.JoinOnly, &f.File.DataMismatch, &f.File.LogLost,
		&f.Used, &f.HasLog, &f.Conflict, &f.Discardable, &f.OtherOwner, &f.HealedRecently,
		&o.Rejoin, &o.Heal, &o.KeepData, &o.HasPeers, &o.Discovers, &o.OperatorManaged,
	}
	addrs := []string{"a"}
	for bits := range 1 << len(flags) {
		for i, flag := range flags {
			*flag = bits&(1<<i) != 0
		}
		f.File.ClusterID, f.File.RejoinAt = 0, nil
		if hasCluster {
			f.File.ClusterID = 1
		}
		if hasAddrs {
			f.File.RejoinAt = addrs
		}
		for f.Identity = range Unreadable + 1 {
			for f.Damage = range MixedFiles + 1 {
				for f.Answer = range OriginalRuns + 1 {
					check(f, o)
				}
			}
		}
	}
}

func TestEveryCombinationKeepsTheRules(t *testing.T) {
	seen := [Damaged + 1]bool{}
	everyStart(func(f Facts, o Options) {
		d := Decide(f, o)
		seen[d.State] = true
		if rule := brokenRule(f, o, d); rule != "" {
			t.Fatalf("%s: %+v for %+v with %+v", rule, d, f, o)
		}
	})
	for state, ok := range seen {
		if !ok {
			t.Errorf("no combination has the state %d", state)
		}
	}
}

func brokenRule(f Facts, o Options, d Decision) string {
	if f.Identity == Missing && !f.Used {
		if d.Action != Run {
			return "an empty directory starts"
		}
		return ""
	}
	var (
		file        = f.File
		valid       = f.Identity == Valid
		loss        = !valid || file.LogLost || f.Damage != NoDamage || file.ClusterID != 0 && !f.HasLog
		removed     = valid && file.Left
		selected    = o.Rejoin && (file.DataMismatch || f.Discardable)
		healthy     = !loss && !removed && !selected && !f.OtherOwner
		former      = file.ClusterID != 0 || file.JoinOnly || len(file.RejoinAt) > 0
		keepsID     = d.Action == Run || d.Action == Wait && d.State == Joining
		byItself    = d.Action == Discard && !o.Rejoin
		unique      = file.DataMismatch || f.Conflict
		mayHeal     = o.Heal && !o.KeepData && !o.OperatorManaged && !f.HealedRecently && !unique && f.Answer == Replaceable
		mayReturn   = removed && (o.Discovers || len(file.RejoinAt) > 0)
		wrongOwner  = valid && !removed && f.OtherOwner
		needsOthers = d.Action == Wait || d.Action == Discard
	)
	switch {
	case keepsID && (loss || removed):
		return "a member with a loss or a removal never uses its ID again"
	case d.State == New && former:
		return "a directory of a cluster never looks new"
	case healthy && file.ClusterID != 0 && d.Action != Run:
		return "a healthy member runs"
	case healthy && d.Action == Discard:
		return "healthy data is never discarded"
	case byItself && !mayHeal && !mayReturn:
		return "a member discards data by itself only after a removal, or if the others can replace it"
	case d.Automatic && (!byItself || unique):
		return "a copy that an operator has requested, or that may be unique, stays"
	case wrongOwner && d.Action != Refuse:
		return "the directory of another member is refused"
	case needsOthers && !o.HasPeers:
		return "a member without peers neither waits nor discards"
	case d.Action == Wait && d.State != Joining && f.Answer != NotAsked:
		return "a member asks only once"
	case o.Rejoin && o.HasPeers && !wrongOwner && d.Action == Refuse:
		return "rejoin is always a way out"
	}
	return ""
}
