package lastgood

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
)

var (
	binaryKeys = []kv.KeyValue{{Key: []byte("a\xff/\x00"), Value: []byte("\x00\xfe\r\n"), ModRevision: 7, Lease: 1<<62 + 1}}
	errInvalid = errors.New("invalid value")
)

// fixture is a store with binaryKeys, and a cache in which they were saved. Keys that start with /
// are denied.
type fixture struct {
	kv.KV
	t         *testing.T
	cluster   kv.ClusterID
	changes   kv.Revision // since revision 7
	err       error
	cache     *Cache
	path, log string
}

func (f *fixture) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if r.Key[0] == '/' {
		return kv.RangeResult{}, kv.ErrPermissionDenied
	}
	pager.SameOrigin(ctx, r.Level, f.cluster, 7+f.changes)
	return kv.RangeResult{Header: kv.Header{Revision: 7 + f.changes}, KVs: binaryKeys}, f.err
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) read(s *keymirror.Snapshot) *keymirror.Snapshot {
	if _, err := s.Key(f.t.Context(), "/a"); !errors.Is(err, kv.ErrPermissionDenied) {
		f.t.Errorf("read of /a: %v, want a denial", err)
	}
	if got, err := s.Prefix(f.t.Context(), "a\xff/"); !reflect.DeepEqual(got, binaryKeys) {
		f.t.Errorf("read %v, %v; want %v", got, err, binaryKeys)
	}
	return s
}

func (f *fixture) open(o Options) {
	var err error
	o.Path, o.Report = f.path, func(message string) { f.log = message }
	f.cache, err = Open(f, o)
	f.must(err)
	f.t.Cleanup(f.cache.Close)
}

func (f *fixture) save() { f.cache.Save(f.read(keymirror.NewSnapshot(f))) }

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, cluster: 1, path: filepath.Join(t.TempDir(), "cache")}
	f.open(Options{})
	f.save()
	return f
}

func TestFallback(t *testing.T) {
	down, foreign := kv.ErrNoLeader, kv.Errorf(kv.Unavailable, "no endpoint: %w", client.ErrOtherCluster)
	for name, c := range map[string]struct {
		prepare     func(*fixture)
		cause, want error
		log         string
	}{
		"outage":               {func(*fixture) { time.Sleep(time.Hour) }, down, nil, "revision 7, saved 1h0m0s ago"},
		"invalid values":       {func(*fixture) {}, errInvalid, nil, "invalid value"},
		"other subject":        {func(f *fixture) { f.open(Options{Subject: "b"}) }, down, down, "saved for"},
		"other profile":        {func(f *fixture) { f.open(Options{Cluster: 2}) }, down, down, "cluster 1, not 2"},
		"other cluster":        {func(f *fixture) { f.cluster = 2 }, errInvalid, nil, "using"},
		"unread key denied":    {func(f *fixture) { f.err = kv.ErrPermissionDenied }, errInvalid, kv.ErrPermissionDenied, "was erased"},
		"damaged":              {func(f *fixture) { f.must(os.Truncate(f.path, 150)) }, down, down, "damaged"},
		"repaired":             {func(f *fixture) { f.must(os.Truncate(f.path, 9)); f.save() }, down, nil, "using"},
		"foreign member":       {func(*fixture) {}, foreign, nil, "using"},
		"foreign member later": {func(f *fixture) { f.err = foreign }, errInvalid, nil, "using"},
		"only zeros":           {func(f *fixture) { f.must(os.WriteFile(f.path, make([]byte, 99), 0o600)); f.save() }, down, nil, "using"},
		"disk image":           {func(f *fixture) { f.must(os.WriteFile(f.path, []byte{99: 1}, 0o600)); f.save() }, down, down, "not a cache"},
		"replaced by another file": {func(f *fixture) {
			f.must(os.WriteFile(f.path, []byte("notes"), 0o600))
			f.save()
			f.cache.Review(nil, kv.ErrPermissionDenied)
		}, down, down, "not a cache"},
		"denied during the check": {func(f *fixture) {
			s := f.read(keymirror.NewSnapshot(f))
			time.Sleep(time.Second)
			f.cache.Review(nil, kv.ErrInvalidAuthToken)
			f.cache.Save(s)
			f.open(Options{})
		}, down, down, "were erased"},
		"permitted again": {func(f *fixture) {
			f.cache.Review(nil, kv.ErrInvalidAuthToken)
			time.Sleep(time.Second)
			f.save()
			f.open(Options{})
		}, down, nil, "using"},
	} {
		synctest.Test(t, func(t *testing.T) {
			f, used := newFixture(t), false
			c.prepare(f)
			err := f.cache.Fallback(t.Context(), c.cause, func(s *keymirror.Snapshot) error {
				used = f.read(s).Revision() == 7
				return nil
			})
			if !errors.Is(err, c.want) || used != (c.want == nil) || !strings.Contains(f.log, c.log) {
				t.Errorf("%s: error %v, used %t, message %q; want %v and %q", name, err, used, f.log, c.want, c.log)
			}
		})
	}
}

// Another process saves later values while this one checks its values.
func TestLaterValuesOfAnotherProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		slow, checked := f.cache, f.read(keymirror.NewSnapshot(f))
		f.open(Options{})
		saveNext := func() {
			time.Sleep(time.Second)
			f.changes++
			f.save()
		}
		saveNext()
		slow.Save(checked)
		var used []kv.Revision
		f.must(slow.Fallback(t.Context(), kv.ErrNoLeader, func(s *keymirror.Snapshot) error {
			used = append(used, f.read(s).Revision())
			if len(used) == 1 {
				saveNext()
			}
			return nil
		}))
		if !reflect.DeepEqual(used, []kv.Revision{8, 9}) {
			t.Errorf("the start has used the revisions %v, want 8 and then 9", used)
		}
	})
}

func TestRepeatedSave(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile func(*fixture)
		want      kv.ClusterID // 0 without saved values
	}{
		"repeated":      {func(*fixture) {}, 1},
		"closed":        {func(f *fixture) { f.cache.Close() }, 0},
		"denied":        {func(f *fixture) { f.cache.Review(nil, kv.ErrPermissionDenied) }, 0},
		"later save":    {func(f *fixture) { f.cluster = 2; f.save() }, 2},
		"other process": {func(f *fixture) { f.cluster = 2; f.open(Options{}); f.save() }, 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.must(os.RemoveAll(filepath.Dir(f.path)))
			f.save()
			time.Sleep(5 * savePause / 2)
			f.must(os.Mkdir(filepath.Dir(f.path), 0o700))
			c.meanwhile(f)
			time.Sleep(savePause)
			if got, err := readFile(f.path); (err == nil) != (c.want != 0) || err == nil && got.Cluster != c.want {
				t.Errorf("%s: saved %v, %v; want the cluster %v", name, got, err, c.want)
			}
		})
	}
}

func TestMode(t *testing.T) {
	f, hasModes := newFixture(t), runtime.GOOS != "windows"
	f.must(os.Chmod(f.path, 0o666))
	if _, err := readFile(f.path); hasModes && err == nil {
		t.Error("a file that all users can write was accepted")
	}
	f.save()
	info, err := os.Stat(f.path)
	f.must(err)
	if hasModes && info.Mode() != 0o600 {
		t.Errorf("mode %v, want 0600", info.Mode())
	}
}

// FuzzDecode checks that a change of any byte is detected.
func FuzzDecode(f *testing.F) {
	for _, at := range []uint{0, uint(len(magic)), 60, 114} {
		f.Add([]byte("\xff\n\n"), at, byte(1))
	}
	f.Fuzz(func(t *testing.T, key []byte, at uint, flip byte) {
		_, _ = decode(key) // must not panic
		data, err := encode(&content{Record: keymirror.Record{Reads: []keymirror.Read{{Key: key}}}})
		if err != nil {
			t.Fatal(err)
		}
		data[at%uint(len(data))] ^= flip
		if got, err := decode(data); (err == nil) != (flip == 0) || err == nil && string(got.Reads[0].Key) != string(key) {
			t.Errorf("decode(%q) = %v, %v after flipping the bits %x", data, got, err, flip)
		}
	})
}

// A wrong value can make a template ask for a key that its token could never read.
func TestDenialOfAnotherKeyIsNoRevocation(t *testing.T) {
	f := newFixture(t)
	cause := f.cache.Review(nil, kv.ErrPermissionDenied)
	if err := f.cache.Fallback(t.Context(), cause, func(*keymirror.Snapshot) error { return nil }); err != nil {
		t.Errorf("start: %v, and the message %q; want the values of the cache", err, f.log)
	}
	if !errors.Is(cause, kv.ErrPermissionDenied) {
		t.Errorf("the cause is %v, want the denial", cause)
	}
}

// A template stops at a missing key, and then follows none of its later keys.
func TestRevocationOfKeysThatAreNotFollowed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.err = kv.ErrPermissionDenied
		f.cache.Review(keymirror.NewSnapshot(f), errInvalid)
		time.Sleep(time.Minute)
		if _, err := readFile(f.path); !errors.Is(err, errErased) {
			t.Errorf("reading the cache: %v, want erased values", err)
		}
	})
}
