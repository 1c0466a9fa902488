package aging

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

// checkEffects checks that each periodic task has done its work.
func (l *load) checkEffects() {
	ctx, cancel := context.WithTimeout(l.t.Context(), time.Minute)
	defer cancel()
	for _, m := range l.voters {
		l.report("health of "+m.name, l.checkHealth(m))
		l.report("compaction on "+m.name, l.checkCompaction(m))
		l.report("memory of keys on "+m.name, l.checkKeyPages(m))
		l.report("history of "+m.name, l.checkHistory(ctx, m))
		l.report("files of "+m.name, checkFiles(m))
	}
	l.report("programs", l.checkPrograms(ctx))
	l.report("expiry", l.checkExpiry(ctx))
	l.report("expiry of a login", l.checkLogin(ctx))
	l.report("autopilot", l.checkMembers(ctx))
	l.report("backups", l.checkBackups(ctx))
}

func within[T ~int | ~int64](what string, got, least, most T) error {
	if got < least || got > most {
		return fmt.Errorf("%s: got %v, want %v to %v", what, got, least, most)
	}
	return nil
}

func (l *load) checkHealth(m *machine) error {
	// An election would also empty the tables of the leader, and hide their growth.
	if term, alarms := m.Status().Term, m.Figures().Alarms; term != l.term || len(alarms) > 0 {
		return fmt.Errorf("got the term %d and the alarms %v, want %d and none", term, alarms, l.term)
	}
	return m.Err()
}

// revisionBefore returns a revision that is up to a minute older than age, or 0 if there is none.
func (l *load) revisionBefore(age time.Duration) kv.Revision {
	stored, _ := l.hotWrites.Load((l.age() - age).Truncate(time.Minute))
	rev, _ := stored.(kv.Revision)
	return rev
}

func (l *load) checkCompaction(m *machine) error {
	oldest := l.revisionBefore(l.retention + l.retention/10 + time.Minute)
	return within("compacted revision", m.Status().CompactRevision, oldest, l.revisionBefore(l.retention))
}

// checkKeyPages compares the memory of the keys with the size of the retained short-lived keys.
func (l *load) checkKeyPages(m *machine) error {
	const partlyUsed = 8 << 20
	needed := int64((l.retention+l.retention/10+lifetime)/shortInterval) * shortKeys * shortKeyBytes
	return within("bytes", m.Figures().State.Keys, 1, needed+needed/6+partlyUsed)
}

func (l *load) checkHistory(ctx context.Context, m *machine) error {
	s, err := m.History().HistoryStatus(ctx)
	if err != nil {
		return err
	}
	const betweenWrites = 2 * time.Minute
	want := min(l.age(), l.historyAge)
	return errors.Join(
		within("age of the oldest record", time.Since(s.Oldest), want-betweenWrites, want+want/16+4*time.Second),
		within("bytes", s.Journal.Bytes, 1, s.MaxBytes),
		within("missing revisions", s.Journal.Missing, 0, 0))
}

// checkFiles uses the bound of the manual for the log and the snapshots.
func checkFiles(m *machine) error {
	snapshots, err := m.disk.ReadDir(dataDir + "/snap")
	return errors.Join(err,
		within("snapshots", len(snapshots), 1, 3),
		within("bytes without the history", m.disk.Used()-m.Figures().Journal.Bytes, 1, 3*m.Status().MemoryBytes+256<<20))
}

func (l *load) checkPrograms(ctx context.Context) error {
	steady, err := service.Lookup(ctx, l.app, "steady")
	return errors.Join(err,
		within("instances of the running program", len(steady.Instances), 1, 1),
		within("revisions that the watch lacks", l.written.Load()-l.watched.Load(), 0, 0),
		within("waiting jobs", l.added.Load()-l.worked.Load(), 0, 0))
}

func (l *load) checkExpiry(ctx context.Context) error {
	const visitors, batches = int(lifetime / time.Minute), int(lifetime / shortInterval)
	count := func(prefix string, want int) error {
		res, err := l.app.Range(ctx, kv.Range{Key: []byte(prefix), End: kv.Prefix([]byte(prefix)), CountOnly: true})
		return errors.Join(err, within("keys in "+prefix, int(res.Count), want, want))
	}
	tokens, _, tokensErr := l.app.AccessTokens(ctx)
	registered, lookupErr := service.Lookup(ctx, l.app, "visitors")
	return errors.Join(tokensErr, lookupErr, count("short/", batches*shortKeys), count("sessions/", visitors),
		within("access tokens", len(tokens), visitors, visitors),
		within("instances", len(registered.Instances), visitors, visitors))
}

// checkLogin tries the login of the previous check, and creates another one.
func (l *load) checkLogin(ctx context.Context) (err error) {
	if l.unusedLogin != "" {
		if err := l.readWith(ctx, l.unusedLogin); kv.CodeOf(err) != kv.Unauthenticated {
			return errors.Join(errors.New("an old login was not rejected"), err)
		}
	}
	if l.unusedLogin, err = l.app.Login(ctx, user, password); err != nil {
		return err
	}
	return l.readWith(ctx, l.unusedLogin)
}

func (l *load) readWith(ctx context.Context, token string) error {
	c, err := client.New(client.Config{Endpoints: l.endpoints, Token: token})
	if err != nil {
		return err
	}
	defer c.Close()
	return errorOf(c.Range(ctx, kv.Range{Key: []byte("copy")}))
}

func (l *load) checkMembers(ctx context.Context) error {
	members, err := l.leader().Admin().Members(ctx)
	abandonedAt := time.Duration(l.abandonedAt.Load())
	absence := l.age() - abandonedAt
	want := abandonedAt > 0 && absence < l.removeAfter
	if got := slices.ContainsFunc(members, l.isDeployedCopy); err == nil && got != want {
		return fmt.Errorf("a copy is a member after an absence of %v: got %t, want %t", absence, got, want)
	}
	return err
}
