package aging

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/internal/backup/series"
)

// outage is how long the destination fails, around each multiple of the interval of full backups.
const outage = 14 * time.Minute

// backupStore is a [destination.Store] in memory.
type backupStore struct {
	start    time.Time
	interval time.Duration
	requests atomic.Int64

	mu    sync.Mutex
	files []backupFile // sorted by name
}

type backupFile struct {
	name    string
	content []byte
}

func (s *backupStore) isDown() bool {
	shifted := time.Since(s.start) + outage/2
	return shifted >= s.interval && shifted%s.interval < outage
}

// request calls do with the position of a name in s.files, unless the store is down.
func (s *backupStore) request(name string, do func(i int, exists bool)) error {
	s.requests.Add(1)
	if s.isDown() {
		return errors.New("planned outage")
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	do(slices.BinarySearchFunc(s.files, name, func(f backupFile, name string) int { return strings.Compare(f.name, name) }))
	return nil
}

func (s *backupStore) Put(_ context.Context, name string, write func(io.Writer) error) error {
	var content bytes.Buffer
	if !s.isDown() {
		if err := write(&content); err != nil {
			return err
		}
	}
	return s.request(name, func(i int, exists bool) {
		if !exists {
			s.files = slices.Insert(s.files, i, backupFile{})
		}
		// With copies, the heap profile does not attribute this memory to a member.
		s.files[i] = backupFile{name: strings.Clone(name), content: bytes.Clone(content.Bytes())}
	})
}

func (s *backupStore) Get(_ context.Context, name string) (file io.ReadCloser, err error) {
	err = s.request(name, func(i int, exists bool) {
		if exists {
			file = io.NopCloser(bytes.NewReader(s.files[i].content))
		}
	})
	if err == nil && file == nil {
		return nil, fs.ErrNotExist
	}
	return file, err
}

func (s *backupStore) List(_ context.Context, dir, after string) (objects []destination.Object, err error) {
	err = s.request(max(dir, after+"\x00"), func(i int, _ bool) {
		for ; i < len(s.files) && strings.HasPrefix(s.files[i].name, dir); i++ {
			objects = append(objects, destination.Object{Name: s.files[i].name, Size: int64(len(s.files[i].content))})
		}
	})
	return objects, err
}

func (s *backupStore) Delete(_ context.Context, name string) error {
	return s.request(name, func(i int, exists bool) {
		if exists {
			s.files = slices.Delete(s.files, i, i+1)
		}
	})
}

func (s *backupStore) String() string { return "/simulated-backups" }

func (l *load) checkBackups(ctx context.Context) error {
	leader := l.leader()
	if failure := leader.Figures().Backups.Failure; (failure != "") != l.store.isDown() {
		return fmt.Errorf("the leader reports the failure %q, want one only during an outage", failure)
	}
	if l.store.isDown() {
		return nil
	}
	branches, err := series.List(ctx, l.store, leader.Status().Cluster)
	if err != nil {
		return err
	}
	s := branches.Latest()
	periods, _ := s.Periods()
	if len(periods) == 0 {
		return errors.New("there is no backup")
	}
	newest, _ := s.NewestVerified()
	period := periods[len(periods)-1]
	// The retention does not count the longest step between two backups.
	margin := l.backups.Interval + outage
	err = errors.Join(
		within("age of the last full backup", time.Since(newest.To), 0, l.backups.Interval+outage),
		within("age of the last upload", time.Since(period.To), 0, 15*time.Second),
		within("time without a gap", time.Since(period.From), min(l.age()-time.Minute, l.backups.KeepAll), l.age()),
		l.checkBackupRetention(s, newest.To.Add(-l.backups.KeepAll-margin)))
	if followsOutage := l.age()%l.backups.Interval < 2*checkInterval; err == nil && followsOutage {
		return l.checkRestore(ctx, s)
	}
	return err
}

// checkBackupRetention permits only these files before limit: the full backup that a restore to
// that time needs, the log after it, and one full backup per day.
func (l *load) checkBackupRetention(s *series.Series, limit time.Time) error {
	old := slices.DeleteFunc(slices.Clone(s.Fulls), func(o series.Object) bool { return o.To.After(limit) })
	if len(old) == 0 {
		return nil
	}
	base := old[len(old)-1]
	if s.Logs[0].Last < base.Last {
		return fmt.Errorf("%s was not deleted", s.Logs[0].Name())
	}
	days := int(base.To.Sub(l.start) / day) // virtual time begins at midnight
	laterDays := int((l.age()/day)+1) - days
	return within("daily backups", len(old)-1, min(days, l.backups.KeepDaily-laterDays), days)
}

// checkRestore restores a moment of the last outage.
func (l *load) checkRestore(ctx context.Context, s *series.Series) error {
	const ago = checkInterval - time.Minute
	reader := series.Reader{Store: l.store, Series: s}
	rebuilt, err := reader.Rebuild(ctx, time.Now().Add(-ago))
	if err != nil {
		return err
	}
	defer rebuilt.Close()
	return within("restored revision", rebuilt.Status().Revision, l.revisionBefore(ago)-3, l.revisionBefore(ago)-1)
}
