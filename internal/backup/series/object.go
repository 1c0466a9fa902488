// Package series defines the objects that scheduled backups store for one cluster: their names, the
// format of uploaded log entries, the periods that they cover and their retention. It also rebuilds
// a state from them.
//
// The names in a destination are:
//
//	CLUSTER/full/bBRANCH-LAST-TERM-TIME-SUM-KEYS.backup.zst          a backup of the state at log index LAST
//	CLUSTER/full/bBRANCH-LAST-TERM-TIME-SUM-KEYS.backup.zst.sha256   its checksum, written after the comparison
//	CLUSTER/log/bBRANCH-LAST-FIRST-TERM-FROM-TO-SUM-KEYS.log.zst     the log entries FIRST to LAST; see log.go
//
// Encrypted objects end with .zst.age. Times are in UTC, and numbers except BRANCH are hexadecimal.
// TERM is the term of the leader that wrote the object, so two leaders never use the same name.
// Their objects can overlap. SUM is the checksum of the entry LAST, or 0 if it is unknown. With it,
// a leader detects the objects of another log; see [Branches]. KEYS identifies the recipients.
package series

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/kv"
)

// Object describes one file at the backup destination. The file contains either a full backup or a
// range of Raft log entries.
type Object struct {
	Cluster kv.ClusterID
	Branch  int
	Full    bool
	// First and Last are the indexes of the first and the last log entry in the object. An upload
	// from an idle cluster has no entries: First is then Last+1. For a full backup, only Last is
	// set.
	First, Last uint64
	Term        uint64
	// This backup file can restore the cluster to times between From and To. Both have millisecond
	// precision.
	From, To time.Time
	Sum      uint32
	// Keys is the fingerprint of the public keys with which this backup file is encrypted, or 0 for
	// an unencrypted file.
	Keys uint32

	Size     int64
	Verified bool // the checksum file of this full backup exists
}

const (
	timeLayout = "20060102T150405.000Z"
	// ChecksumSuffix ends the name of the checksum file of a full backup.
	ChecksumSuffix = ".sha256"
)

// Name returns the name of o in a destination.
func (o Object) Name() string {
	to := o.To.UTC().Format(timeLayout)
	suffix := ".zst"
	if o.Keys != 0 {
		suffix += ".age"
	}
	if o.Full {
		return fmt.Sprintf("%v/full/%s-%x-%s-%08x-%x.backup%s", o.Cluster, o.position(), o.Term, to, o.Sum, o.Keys, suffix)
	}
	return fmt.Sprintf("%v/log/%s-%x-%x-%s-%s-%08x-%x.log%s",
		o.Cluster, o.position(), o.First, o.Term, o.From.UTC().Format(timeLayout), to, o.Sum, o.Keys, suffix)
}

// position returns the start of the backup file's name. It consists of o.Branch and the last log
// index, both padded with zeros, so that the names sort by these two numbers.
func (o Object) position() string { return fmt.Sprintf("b%04d-%016x", o.Branch, o.Last) }

// IsFullName reports whether name, without directories, is that of a full backup.
func IsFullName(name string) bool {
	_, ok := parseName(kv.ClusterID(1).String() + "/full/" + name)
	return ok
}

// parseName is the inverse of [Object.Name]. It returns false for all other names.
func parseName(name string) (o Object, ok bool) {
	path := strings.SplitN(name, "/", 4)
	if len(path) != 3 {
		return o, false
	}
	// Parse errors can be ignored here. The check below rebuilds the name from the parsed fields,
	// and an invalid field makes the result differ from the input.
	number := func(text string) uint64 {
		text, _, _ = strings.Cut(text, ".")
		n, _ := strconv.ParseUint(text, 16, 63)
		return n
	}
	moment := func(text string) time.Time {
		t, _ := time.Parse(timeLayout, text)
		return t
	}
	f := strings.SplitN(path[2], "-", 9)
	switch len(f) {
	case 6: // bBRANCH-LAST-TERM-TIME-SUM-KEYS
		o = Object{Full: true, Term: number(f[2]), From: moment(f[3]), To: moment(f[3])}
	case 8: // bBRANCH-LAST-FIRST-TERM-FROM-TO-SUM-KEYS
		o = Object{First: number(f[2]), Term: number(f[3]), From: moment(f[4]), To: moment(f[5])}
	default:
		return o, false
	}
	cluster, _ := strconv.ParseUint(path[0], 16, 64)
	branch, _ := strconv.ParseUint(strings.TrimPrefix(f[0], "b"), 10, 30)
	o.Cluster = kv.ClusterID(cluster)
	o.Branch = int(branch)
	o.Last = number(f[1])
	o.Sum = uint32(number(f[len(f)-2]))
	o.Keys = uint32(number(f[len(f)-1]))
	if o.Name() != name {
		return o, false
	}
	validRange := o.First > 0 && o.First <= o.Last+1
	return o, o.Full || validRange
}

// Series contains the backups of one Raft log: full backups, and uploaded log entries. A cluster
// begins a new Series when it starts from an old copy of its data; see [Branches].
type Series struct {
	Cluster kv.ClusterID
	Branch  int
	// Fulls lists the full backups, and Logs the backups of log entries. Both are sorted by their
	// last Raft index ([Object.Last]), and then by time.
	Fulls, Logs []Object

	leftovers []leftover
}

// leftover is a useless file in the backup destination: an incompletely written object, or a
// checksum file whose backup is missing.
type leftover struct {
	name string
	term uint64
}

// ListAll returns the backups in a store, grouped by cluster. The cluster with the newest backup is
// last.
func ListAll(ctx context.Context, store destination.Store) (all []Branches, err error) {
	objects, err := store.List(ctx, "", "")
	if err != nil {
		return nil, fmt.Errorf("list %v: %w", store, err)
	}
	for _, branches := range group(objects) {
		branches = slices.DeleteFunc(branches, (*Series).Empty)
		if len(branches) > 0 {
			all = append(all, branches)
		}
	}
	slices.SortFunc(all, func(a, b Branches) int {
		return cmp.Or(a.Latest().Newest().To.Compare(b.Latest().Newest().To), cmp.Compare(a[0].Cluster, b[0].Cluster))
	})
	return all, nil
}

// List returns the backups of one cluster.
func List(ctx context.Context, store destination.Store, cluster kv.ClusterID) (Branches, error) {
	objects, err := store.List(ctx, cluster.String()+"/", "")
	if err != nil {
		return nil, fmt.Errorf("list %v: %w", store, err)
	}
	return group(objects)[cluster], nil
}

// ListRecent is like [List], but omits the log backups that precede the newest verified full
// backup. The parameter branch selects a version of the Raft log (see [Branches]); math.MaxInt
// means the latest.
func ListRecent(ctx context.Context, store destination.Store, cluster kv.ClusterID, branch int) (Branches, error) {
	fulls, err := store.List(ctx, cluster.String()+"/full/", "")
	if err != nil {
		return nil, fmt.Errorf("list %v: %w", store, err)
	}
	branches := group(fulls)[cluster]
	branch = min(branch, branches.Latest().Branch)
	base, _ := branches.Get(branch).NewestVerified()
	dir := cluster.String() + "/log/"
	logs, err := store.List(ctx, dir, dir+Object{Branch: branch, Last: base.Last}.position())
	if err != nil {
		return nil, fmt.Errorf("list %v: %w", store, err)
	}
	return group(append(fulls, logs...))[cluster], nil
}

// group groups the listed objects by cluster and by branch number; see [Branches]. It ignores
// objects whose names are not those of backups.
func group(objects []destination.Object) map[kv.ClusterID]Branches {
	exists := make(map[string]bool, len(objects))
	for _, listed := range objects {
		exists[listed.Name] = true
	}
	all := map[kv.ClusterID]Branches{}
	for _, listed := range objects {
		name, partial := strings.CutSuffix(listed.Name, destination.PartialSuffix)
		name, checksum := strings.CutSuffix(name, ChecksumSuffix)
		o, ok := parseName(name)
		if !ok {
			continue
		}
		i, found := all[o.Cluster].search(o.Branch)
		if !found {
			all[o.Cluster] = slices.Insert(all[o.Cluster], i, &Series{Cluster: o.Cluster, Branch: o.Branch})
		}
		o.Size = listed.Size
		o.Verified = exists[name+ChecksumSuffix]
		s := all[o.Cluster][i]
		switch {
		case partial, checksum && !exists[name]:
			s.leftovers = append(s.leftovers, leftover{name: listed.Name, term: o.Term})
		case checksum: // the field Verified of its backup records this file
		case o.Full:
			s.Fulls = append(s.Fulls, o)
		default:
			s.Logs = append(s.Logs, o)
		}
	}
	for _, branches := range all {
		for _, s := range branches {
			slices.SortFunc(s.Fulls, compare)
			slices.SortFunc(s.Logs, compare)
		}
	}
	return all
}

// compare orders objects by their last log index, then by their time and their term.
func compare(a, b Object) int {
	return cmp.Or(cmp.Compare(a.Last, b.Last), a.To.Compare(b.To), cmp.Compare(a.Term, b.Term))
}

// Empty reports whether s has no objects.
func (s *Series) Empty() bool { return len(s.Fulls)+len(s.Logs) == 0 }

// Newest returns the backup object that contains the latest cluster state, or the zero value if s
// is empty.
func (s *Series) Newest() (newest Object) {
	for _, list := range [][]Object{s.Fulls, s.Logs} {
		if len(list) > 0 && compare(list[len(list)-1], newest) > 0 {
			newest = list[len(list)-1]
		}
	}
	return newest
}

// NewestVerified returns the verified full backup with the latest state.
func (s *Series) NewestVerified() (Object, bool) {
	for _, o := range slices.Backward(s.Fulls) {
		if o.Verified {
			return o, true
		}
	}
	return Object{}, false
}
