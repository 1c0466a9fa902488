// Package series defines the objects that scheduled backups store for one cluster: their names, the format
// of uploaded log entries, the periods that they cover and their retention. It also rebuilds a state from them.
//
// The names in a destination are:
//
//	CLUSTER/full/LAST-TERM-TIME-SUM.backup.zst          a backup of the state at log index LAST
//	CLUSTER/full/LAST-TERM-TIME-SUM.backup.zst.sha256   its checksum, written after the comparison
//	CLUSTER/log/LAST-FIRST-TERM-FROM-TO-SUM.log.zst     the log entries FIRST to LAST; see log.go
//
// Encrypted objects end with .zst.age. Numbers are hexadecimal, and times are in UTC. TERM is the term of the
// leader that wrote the object, so two leaders never use the same name. Their objects can overlap. SUM is the
// checksum of the entry LAST, or 0 if it is unknown. With it, a leader detects the objects of another history.
package series

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/kv"
)

// Object is a full backup or an upload of log entries.
type Object struct {
	Cluster kv.ClusterID
	Full    bool
	// First and Last are log indexes. An upload of an idle cluster has no entries: First is then Last+1.
	// A full backup has no First.
	First, Last uint64
	Term        uint64
	// From and To are the times of the first and the last state that the object restores, in whole milliseconds.
	From, To  time.Time
	Sum       uint32
	Encrypted bool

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
	to, suffix := o.To.UTC().Format(timeLayout), ".zst"
	if o.Encrypted {
		suffix += ".age"
	}
	if o.Full {
		return fmt.Sprintf("%v/full/%016x-%x-%s-%08x.backup%s", o.Cluster, o.Last, o.Term, to, o.Sum, suffix)
	}
	return fmt.Sprintf("%v/log/%016x-%x-%x-%s-%s-%08x.log%s",
		o.Cluster, o.Last, o.First, o.Term, o.From.UTC().Format(timeLayout), to, o.Sum, suffix)
}

// parseName is the inverse of [Object.Name]. It returns false for all other names.
func parseName(name string) (o Object, ok bool) {
	path := strings.SplitN(name, "/", 4)
	if len(path) != 3 {
		return o, false
	}
	// An invalid field becomes zero, and the comparison with name then fails.
	number := func(text string) uint64 {
		text, _, _ = strings.Cut(text, ".")
		n, _ := strconv.ParseUint(text, 16, 63)
		return n
	}
	moment := func(text string) time.Time {
		t, _ := time.Parse(timeLayout, text)
		return t
	}
	switch f := strings.SplitN(path[2], "-", 7); len(f) {
	case 4:
		o = Object{Full: true, Last: number(f[0]), Term: number(f[1]), From: moment(f[2]), To: moment(f[2]), Sum: uint32(number(f[3]))}
	case 6:
		o = Object{Last: number(f[0]), First: number(f[1]), Term: number(f[2]), From: moment(f[3]), To: moment(f[4]), Sum: uint32(number(f[5]))}
	}
	cluster, _ := strconv.ParseUint(path[0], 16, 64)
	o.Cluster, o.Encrypted = kv.ClusterID(cluster), strings.HasSuffix(name, ".age")
	return o, o.Name() == name && (o.Full || o.First > 0 && o.First <= o.Last+1)
}

// Series contains the objects of one cluster.
type Series struct {
	Cluster kv.ClusterID
	// Fulls and Logs are sorted by the index Last, and then by time.
	Fulls, Logs []Object

	leftovers []leftover
}

// leftover is a partial file, or a checksum file without its backup.
type leftover struct {
	name string
	term uint64
}

// ListAll returns the series of all clusters in a store, with the newest one last.
func ListAll(ctx context.Context, store destination.Store) ([]*Series, error) {
	objects, err := store.List(ctx, "", "")
	if err != nil {
		return nil, fmt.Errorf("list %v: %w", store, err)
	}
	all := slices.DeleteFunc(slices.Collect(maps.Values(group(objects))), (*Series).Empty)
	slices.SortFunc(all, func(a, b *Series) int {
		return cmp.Or(a.Newest().To.Compare(b.Newest().To), cmp.Compare(a.Cluster, b.Cluster))
	})
	return all, nil
}

// List returns the series of one cluster. It can be empty.
func List(ctx context.Context, store destination.Store, cluster kv.ClusterID) (*Series, error) {
	return list(ctx, store, cluster, "", "")
}

// ListRecent is like [List], but omits the log entries before the newest verified backup.
func ListRecent(ctx context.Context, store destination.Store, cluster kv.ClusterID) (*Series, error) {
	s, err := list(ctx, store, cluster, "full/", "")
	if err != nil {
		return nil, err
	}
	base, _ := s.NewestVerified()
	logs, err := list(ctx, store, cluster, "log/", fmt.Sprintf("%v/log/%016x", cluster, base.Last))
	if err != nil {
		return nil, err
	}
	s.Logs = logs.Logs
	return s, nil
}

func list(ctx context.Context, store destination.Store, cluster kv.ClusterID, dir, after string) (*Series, error) {
	objects, err := store.List(ctx, cluster.String()+"/"+dir, after)
	if err != nil {
		return nil, fmt.Errorf("list %v: %w", store, err)
	}
	return cmp.Or(group(objects)[cluster], &Series{Cluster: cluster}), nil
}

// group sorts the objects into series. It ignores unknown names.
func group(objects []destination.Object) map[kv.ClusterID]*Series {
	exists := make(map[string]bool, len(objects))
	for _, listed := range objects {
		exists[listed.Name] = true
	}
	all := map[kv.ClusterID]*Series{}
	for _, listed := range objects {
		name, partial := strings.CutSuffix(listed.Name, destination.PartialSuffix)
		name, checksum := strings.CutSuffix(name, ChecksumSuffix)
		o, ok := parseName(name)
		if !ok {
			continue
		}
		if all[o.Cluster] == nil {
			all[o.Cluster] = &Series{Cluster: o.Cluster}
		}
		o.Size, o.Verified = listed.Size, exists[name+ChecksumSuffix]
		switch s := all[o.Cluster]; {
		case partial, checksum && !exists[name]:
			s.leftovers = append(s.leftovers, leftover{listed.Name, o.Term})
		case checksum:
		case o.Full:
			s.Fulls = append(s.Fulls, o)
		default:
			s.Logs = append(s.Logs, o)
		}
	}
	for _, s := range all {
		slices.SortFunc(s.Fulls, compare)
		slices.SortFunc(s.Logs, compare)
	}
	return all
}

func compare(a, b Object) int {
	return cmp.Or(cmp.Compare(a.Last, b.Last), a.To.Compare(b.To), cmp.Compare(a.Term, b.Term))
}

// Empty reports whether s has no objects.
func (s *Series) Empty() bool { return len(s.Fulls)+len(s.Logs) == 0 }

// Newest returns the object with the latest state, or the zero value if s is empty.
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
