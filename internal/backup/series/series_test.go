package series

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/internal/storage/wal"
)

var start = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

func fullAt(index uint64, at time.Duration) Object {
	return Object{Cluster: 1, Full: true, Last: index, Term: 2, From: start.Add(at), To: start.Add(at), Verified: true}
}

func logAt(first, last uint64, at time.Duration) Object {
	return Object{Cluster: 1, First: first, Last: last, Term: 2, From: start.Add(at), To: start.Add(at)}
}

// seriesOf returns the series that a list of the objects and of further names gives, without the
// deleted names.
func seriesOf(objects []Object, further, deleted []string) *Series {
	names := slices.Clone(further)
	for _, o := range objects {
		names = append(names, o.Name())
		if o.Verified {
			names = append(names, o.Name()+ChecksumSuffix)
		}
	}
	gone := map[string]bool{}
	for _, name := range deleted {
		gone[name] = true
	}
	var listed []destination.Object
	for _, name := range names {
		if !gone[name] {
			listed = append(listed, destination.Object{Name: name, Size: 1})
		}
	}
	return group(listed)[1].Get(0)
}

func TestPeriods(t *testing.T) {
	s := seriesOf([]Object{
		fullAt(3, 1e9), // a monthly backup
		fullAt(10, 2e9), logAt(11, 15, 3e9), logAt(11, 20, 4e9), fullAt(18, 35e8), logAt(16, 19, 37e8), logAt(21, 20, 5e9),
		logAt(30, 35, 6e9),
		fullAt(40, 7e9), logAt(36, 45, 8e9),
	}, nil, nil)
	periods, afterGap := s.Periods()
	var got [][3]int
	for _, p := range periods {
		got = append(got, [3]int{p.From.Second(), p.To.Second(), p.Fulls})
	}
	if want := [][3]int{{1, 1, 1}, {2, 5, 2}, {7, 8, 1}}; !slices.Equal(got, want) || len(afterGap) != 1 || afterGap[0].Last != 35 {
		t.Errorf("got the periods %v and after a gap %v, want %v and the upload up to 35", got, afterGap, want)
	}
}

func TestTargetIgnoresWrongClocks(t *testing.T) {
	const year = 365 * 24 * time.Hour
	s := seriesOf([]Object{fullAt(1, 0), logAt(2, 2, year), logAt(3, 3, 10e9), logAt(4, 4, -year), logAt(5, 5, 20e9)}, nil, nil)
	for at, want := range map[time.Duration]uint64{5e9: 1, 15e9: 3, 25e9: 5} {
		if got, _ := (&Reader{Series: s}).target(t.Context(), start.Add(at)); got.Last != want {
			t.Errorf("target at %v: got index %d, want %d", at, got.Last, want)
		}
	}
}

// uploadsWith stores one upload for each list of marks, after a full backup at index 1. It omits
// the entries.
func uploadsWith(t *testing.T, uploads ...[]Mark) *Reader {
	store, err := destination.Open(t.TempDir(), destination.Options{})
	if err != nil {
		t.Fatal(err)
	}
	objects := []Object{fullAt(1, 0)}
	for _, marks := range uploads {
		last := marks[len(marks)-1]
		o := Object{Cluster: 1, First: objects[len(objects)-1].Last + 1, Last: last.Index, Term: 2, From: marks[0].Time, To: last.Time}
		entry := func(index, _ uint64) ([]wal.Entry, error) { return []wal.Entry{{Index: index}}, nil }
		if err := store.Put(t.Context(), o.Name(), func(w io.Writer) error { return WriteLog(w, o, marks, entry) }); err != nil {
			t.Fatal(err)
		}
		objects = append(objects, o)
	}
	return &Reader{Store: store, Series: seriesOf(objects, nil, nil)}
}

func TestCorrectedClockDoesNotAffectOtherTimes(t *testing.T) {
	const jump = 60 * 24 * 3600 // all times are in seconds
	second := func(n int) time.Time { return start.Add(time.Duration(n) * time.Second) }
	mark := func(index uint64, at int) Mark { return Mark{Index: index, Time: second(at)} }
	ahead := uploadsWith(t,
		[]Mark{mark(2, 10), mark(2, jump+11), mark(3, jump+14)},
		[]Mark{mark(3, jump+30), mark(4, 40), mark(5, 43)},
		[]Mark{mark(5, 50), mark(6, 51)},
		[]Mark{mark(6, jump), mark(7, jump+1), mark(7, jump+60)},
	)
	behind := uploadsWith(t,
		[]Mark{mark(2, 10), mark(3, 11), mark(4, 12-jump), mark(5, 20)},
		[]Mark{mark(5, 21-jump), mark(6, 30)},
		[]Mark{mark(7, 7200)},
	)
	for _, c := range []struct {
		reader       *Reader
		at           int
		index        uint64
		unknownUntil time.Time
	}{
		{reader: ahead, at: 35, index: 2, unknownUntil: second(40)},
		{reader: ahead, at: 41, index: 4},
		{reader: ahead, at: 47, index: 5},
		{reader: ahead, at: 3600, index: 6},
		{reader: ahead, at: jump + 15, index: 7},
		{reader: behind, at: 5, index: 1, unknownUntil: second(10)},
		{reader: behind, at: 11, index: 3},
		{reader: behind, at: 31, index: 6},
		{reader: behind, at: 3600, index: 6, unknownUntil: second(7200)},
	} {
		target, _ := c.reader.target(t.Context(), second(c.at))
		stop, err := c.reader.findStop(t.Context(), target, second(c.at))
		unknownUntil := c.reader.unknownUntil(t.Context(), target.Object, stop, second(c.at))
		if err != nil || stop.Index != c.index || !unknownUntil.Equal(c.unknownUntil) {
			t.Errorf("second %d: got index %d, unknown times until %v and the error %v, want index %d and %v",
				c.at, stop.Index, unknownUntil, err, c.index, c.unknownUntil)
		}
	}
}

func TestTimeAfterAClockThatWasAhead(t *testing.T) {
	const minute = time.Minute
	objects := []Object{fullAt(1, 0), logAt(2, 2, 60*minute), logAt(3, 3, minute), logAt(4, 4, 30*minute)}
	resumed := append(slices.Clone(objects), logAt(5, 5, 120*minute))
	for _, c := range []struct {
		objects   []Object
		at        time.Duration
		ambiguous bool
	}{{objects, 45 * minute, false}, {objects, 90 * minute, false}, {resumed, 45 * minute, true}, {resumed, 90 * minute, true}} {
		got, _ := (&Reader{Series: seriesOf(c.objects, nil, nil)}).target(t.Context(), start.Add(c.at))
		if got.Last != 4 || got.ambiguous != c.ambiguous {
			t.Errorf("%d objects, at %v: got index %d, ambiguous: %t; want 4, %t", len(c.objects), c.at, got.Last, got.ambiguous, c.ambiguous)
		}
	}
}

// TestTargetWithRandomClocks knows the true time of each upload. A few uploads in a row have a
// wrong clock, and uploads pause.
func TestTargetWithRandomClocks(t *testing.T) {
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		objects, now := []Object{fullAt(1, 0)}, time.Duration(0)
		upload := func(offset time.Duration) Object {
			now += 2 * time.Minute
			index := uint64(len(objects) + 1)
			objects = append(objects, logAt(index, index, now+offset))
			return objects[len(objects)-1]
		}
		want := map[time.Duration]uint64{}
		for range 6 {
			offset := time.Duration(20+random.IntN(300)) * time.Minute * time.Duration(1-2*random.IntN(2))
			for range random.IntN(4) {
				upload(offset)
			}
			for range 3 {
				o := upload(0)
				want[now+time.Second] = o.Last
			}
			pause, last := time.Duration(random.IntN(2)*random.IntN(200))*time.Minute, uint64(len(objects))
			want[now+pause/2] = last
			now += pause
			upload(0)
		}
		want[now+24*time.Hour] = uint64(len(objects))
		r := &Reader{Series: seriesOf(objects, nil, nil)}
		for at, index := range want {
			if got, _ := r.target(t.Context(), start.Add(at)); got.Last != index && !got.ambiguous {
				t.Fatalf("seed %d, at %v: got index %d without a warning, want %d", seed, at, got.Last, index)
			}
		}
	}
}

func TestOnlyALaterClusterFollows(t *testing.T) {
	cluster := func(from, to time.Duration) Branches {
		return Branches{{Fulls: []Object{fullAt(1, from*time.Minute)}, Logs: []Object{logAt(2, 2, to*time.Minute)}}}
	}
	original, restored, staging := cluster(0, 60), cluster(61, 62), cluster(30, 90)
	if !restored.Follows(original) || original.Follows(restored) || original.Follows(original) || staging.Follows(original) {
		t.Error("want only the restored cluster to follow the original")
	}
}

func TestBranchAtTime(t *testing.T) {
	branch := func(number int, from, to time.Duration) *Series {
		return &Series{Cluster: 1, Branch: number, Fulls: []Object{fullAt(1, from*time.Hour)}, Logs: []Object{logAt(2, 2, to*time.Hour)}}
	}
	rollback, twins := Branches{branch(0, 1, 3), branch(1, 5, 7)}, Branches{branch(0, 1, 9), branch(1, 5, 7)}
	for _, c := range []struct {
		branches Branches
		hour     time.Duration // 0 means the newest state
		want     string
	}{
		{rollback, 0, "1.1"}, {rollback, 2, "1.0"}, {rollback, 4, "have a gap"}, {rollback, 6, "1.1"}, {rollback, -1, "1.0"},
		{twins, 0, "two copies"}, {twins, 2, "1.0"}, {twins, 6, "two copies"}, {twins, 8, "two copies"},
		{append(twins, branch(2, 10, 11)), 0, "1.2"},
	} {
		var at time.Time
		if c.hour != 0 {
			at = start.Add(c.hour * time.Hour)
		}
		s, err := c.branches.At(at)
		if err != nil && (strings.HasPrefix(c.want, "1.") || !strings.Contains(err.Error(), c.want)) || err == nil && s.ID() != c.want {
			t.Errorf("hour %d: got %+v and the error %v, want %q", c.hour, s, err, c.want)
		}
	}
}

func TestBranchWithoutFullBackupNamesThePreviousOne(t *testing.T) {
	previous := &Series{Fulls: []Object{fullAt(1, time.Hour)}, Logs: []Object{logAt(2, 2, 2*time.Hour)}}
	b := Branches{previous, {Branch: 1, Logs: []Object{logAt(2, 2, 5*time.Hour)}}}
	_, err := b.At(time.Time{})
	limit, ok := errors.AsType[*LimitError](err)
	if !ok || !limit.Last.Equal(previous.Newest().To) {
		t.Fatalf("got %v, want an error with the time %v", err, previous.Newest().To)
	}
	if s, err := b.At(limit.Last); s != previous {
		t.Errorf("that time selects %+v, %v; want the previous branch", s, err)
	}
}

func TestRetentionOfOneYear(t *testing.T) {
	const interval = 6 * time.Hour
	r := Retention{All: 72 * time.Hour, Daily: 7, Weekly: 4, Monthly: 12}
	var objects []Object
	for i := range uint64(4 * 365) {
		objects = append(objects, fullAt(10*i+10, time.Duration(i)*interval), logAt(10*i+11, 10*i+20, time.Duration(i+1)*interval-1e9))
	}
	periods, afterGap := seriesOf(objects, nil, seriesOf(objects, nil, nil).Expired(r, interval, 2)).Periods()
	var got []string
	for _, p := range periods {
		got = append(got, p.From.Format("01-02T15"))
	}
	want := []string{
		"01-31T18", "02-28T18", "03-31T18", "04-30T18", "05-31T18", "06-30T18", "07-31T18", "08-31T18", "09-30T18", "10-31T18", "11-30T18",
		"12-13T18", "12-20T18", "12-25T18", "12-26T18", "12-27T18", "12-28T12",
	}
	if !slices.Equal(got, want) || len(afterGap) > 0 {
		t.Errorf("starts of the periods: got %v and %d uploads after a gap, want %v", got, len(afterGap), want)
	}
}

// TestRetentionKeepsWhatIsNeeded interrupts the deletion in random series at a random point.
func TestRetentionKeepsWhatIsNeeded(t *testing.T) {
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		var objects []Object
		index, snapshot, at := uint64(5), uint64(0), time.Duration(0)
		for range 40 {
			at += time.Duration(1+random.IntN(20)) * time.Hour
			if random.IntN(3) == 0 {
				snapshot = max(snapshot, index+random.Uint64N(2))
				o := fullAt(snapshot, at)
				o.Verified = random.IntN(4) > 0
				objects = append(objects, o)
				continue
			}
			first := index + 1 - random.Uint64N(3) + random.Uint64N(20)/19*5 // an overlap, and rarely a gap
			index = max(index, first-1) + random.Uint64N(3)
			objects = append(objects, logAt(first, index, at))
		}
		r := Retention{All: time.Duration(random.IntN(3)) * 30 * time.Hour, Daily: random.IntN(3), Weekly: random.IntN(2)}
		before := seriesOf(objects, nil, nil)
		expired := before.Expired(r, 24*time.Hour, 2)
		newest, ok := before.NewestVerified()
		if !ok && len(expired) > 0 {
			t.Fatalf("seed %d: got the expired objects %v, want none without a verified backup", seed, expired)
		}
		after := seriesOf(objects, nil, expired[:random.IntN(len(expired)+1)])
		for _, base := range before.Fulls {
			if !base.Verified || newest.To.Sub(base.To) > r.All || compare(base, newest) > 0 {
				continue
			}
			want, _ := before.End(base)
			if got, _ := after.End(base); got != want || !slices.Contains(after.Fulls, base) {
				t.Fatalf("seed %d: the backup %s is deleted or reaches %s, want %s", seed, base.Name(), got.Name(), want.Name())
			}
		}
	}
}

func TestRetentionRemovesOnlyOwnLeftovers(t *testing.T) {
	old, current, other := fullAt(1, 0), fullAt(2, 1e9), fullAt(1, 0)
	current.Term, other.Cluster = 3, 2
	want := []string{old.Name() + destination.PartialSuffix, old.Name() + ChecksumSuffix}
	kept := []string{current.Name() + destination.PartialSuffix, other.Name(), other.Name() + destination.PartialSuffix, old.Name() + ".copy", "notes.txt"}
	if got := seriesOf([]Object{fullAt(9, 9e9)}, slices.Concat(want, kept), nil).Expired(Retention{}, time.Hour, 3); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func FuzzName(f *testing.F) {
	encrypted := logAt(3, 2, 1e6)
	encrypted.Keys, encrypted.Branch, encrypted.Cluster = 1<<32-1, 12, 1<<64-1
	for _, o := range []Object{fullAt(1, 0), logAt(1, 2, 0), encrypted} {
		o.Verified = false
		if got, ok := parseName(o.Name()); !ok || got != o {
			f.Errorf("%s: got %+v, want %+v", o.Name(), got, o)
		}
		f.Add(o.Name())
	}
	f.Fuzz(func(t *testing.T, name string) {
		if o, ok := parseName(name); ok && (o.Name() != name || o.Last >= noLimit) {
			t.Errorf("%q: got %+v", name, o)
		}
	})
}

// FuzzLog checks that an upload returns only the entries that were written, whatever its bytes are.
func FuzzLog(f *testing.F) {
	o := logAt(7, 8, 0)
	entries := []wal.Entry{{Index: 7, Term: 2, Data: []byte("first")}, {Index: 8, Term: 3, Type: 2}}
	var good bytes.Buffer
	if err := WriteLog(&good, o, []Mark{{8, 1, o.To}}, func(_, _ uint64) ([]wal.Entry, error) { return entries, nil }); err != nil {
		f.Fatal(err)
	}
	f.Add(good.Bytes())
	for i := range good.Len() {
		changed := slices.Clone(good.Bytes())
		changed[i] ^= 1
		f.Add(changed)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		r, err := newLogReader(bytes.NewReader(data), o)
		for i := 0; err == nil && i < len(entries); i++ {
			var e wal.Entry
			if e, err = r.entry(); err == nil && (e.Term != entries[i].Term || e.Type != entries[i].Type || !bytes.Equal(e.Data, entries[i].Data)) {
				t.Fatalf("got %+v, want %+v", e, entries[i])
			}
		}
		if err == nil {
			err = r.end()
		}
		if (err == nil) != bytes.Equal(data, good.Bytes()) {
			t.Fatalf("got the error %v, want one exactly for changed data", err)
		}
	})
}
