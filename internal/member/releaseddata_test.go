package member

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/layout/revokedkey"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/loopback"
	"github.com/concord-kv/concord/test/harness/poll"
)

// released is the commit whose program wrote the files in testdata. They contain the same data, but
// the backup is older: it lacks the last three writes.
const released = "97e1580"

// TestOpenReleasedDirectory opens a data directory of the released version, with data in its
// snapshot and in its log.
func TestOpenReleasedDirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	extract(t, filepath.Join("testdata", released+".tar.gz"), dir)
	for _, start := range []string{"first start", "second start"} {
		t.Run(start, func(t *testing.T) { checkReleasedData(t, filepath.Join(dir, "d"), 199, "9090", "after-snapshot") })
	}
}

// TestRestoreReleasedBackup restores a backup of the released version.
func TestRestoreReleasedBackup(t *testing.T) {
	t.Parallel()
	file, err := os.Open(filepath.Join("testdata", released+".backup"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	dir := filepath.Join(t.TempDir(), "data")
	if _, err := backup.Restore(dir, file, backup.Plan{}); err != nil {
		t.Fatal(err)
	}
	checkReleasedData(t, dir, 200, "8080")
}

// TestOpenDirectoryWithHistory opens a data directory of feature level 2. Its journal has sealed
// and open segments.
func TestOpenDirectoryWithHistory(t *testing.T) {
	t.Parallel()
	for _, withFiles := range []bool{true, false} { // without the files, the member replays its log
		dir := t.TempDir()
		extract(t, filepath.Join("testdata", "level2.tar.gz"), dir)
		if !withFiles {
			if err := os.RemoveAll(filepath.Join(dir, "d", "history")); err != nil {
				t.Fatal(err)
			}
		}
		before, _ := filepath.Glob(filepath.Join(dir, "d", "history", "*.seg"))
		n := open(t, filepath.Join(dir, "d"))
		page := historyOf(t.Context(), t, n, kv.HistoryQuery{})
		var got []string
		for _, r := range page.Records {
			c := r.Changes[0]
			text := fmt.Sprintf("%d %v %s %s %q %v", r.Revision, r.Series, r.Author.Interface, c.Key, r.Author.Message, c.Omitted)
			for _, k := range []*kv.KeyValue{c.Prev, c.New} {
				if k != nil {
					text += fmt.Sprintf(" %q", k.Value)
				}
			}
			got = append(got, text)
		}
		want := []string{
			`7 busy grpc ttl ""  "x"`, `6 main grpc port ""  "8080"`, `5 main grpc port "new port"  "80" "8080"`,
			`4 main grpc password "" purged ""`, `3 main grpc secret/a "" excluded ""`, `2 main grpc port ""  "80"`,
		}
		if diff := cmp.Diff(want, got); diff != "" || len(page.Gaps) > 0 || n.Figures().Journal.Errors > 0 {
			t.Errorf("gaps %v and records (-want +got):\n%s", page.Gaps, diff)
		}
		for _, name := range before {
			if _, err := os.Stat(name); err != nil {
				t.Errorf("the member has not accepted a file: %v", err)
			}
		}
	}
}

// TestOpenRecoveredDirectory opens a data directory of feature level 2 with an import and a
// recovery in its history.
func TestOpenRecoveredDirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	extract(t, filepath.Join("testdata", "level2-recovered.tar.gz"), dir)
	page := historyOf(t.Context(), t, open(t, filepath.Join(dir, "d")), kv.HistoryQuery{Series: kv.SeriesMain})
	continuing := 0
	for _, r := range page.Records {
		if r.Author.Continues == 3 {
			continuing++
		}
	}
	if len(page.Records) != 18 || continuing != 15 {
		t.Errorf("%d records, of which %d continue the import; want 18 and 15", len(page.Records), continuing)
	}
	if g := page.Gaps; len(g) != 1 || g[0].Reason != kv.GapLost || g[0].From != 19 || g[0].To != page.Records[0].Revision-1 {
		t.Errorf("gaps %v, want the revisions that the recovery has skipped", g)
	}
}

// TestOpenDirectoryOfLevel3 opens a data directory with the state format 7.
func TestOpenDirectoryOfLevel3(t *testing.T) {
	t.Parallel()
	for _, replay := range []bool{false, true} {
		dir := t.TempDir()
		extract(t, filepath.Join("testdata", "level3.tar.gz"), dir)
		if replay { // the log repeats the changes of the newest snapshot
			if err := os.Remove(filepath.Join(dir, "d", "snap", "0000000000000006.snap")); err != nil {
				t.Fatal(err)
			}
		}
		n := open(t, filepath.Join(dir, "d"), func(c *Config) { c.Zone = "b" })
		tokens, _, err := n.AccessTokens(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		settings, schedule := n.Settings(), n.machine.BackupSchedule()
		got := []any{n.machine.ClusterLevel(), n.machine.Members()[0].Zone, settings.LeaderZone, settings.RemoveAfter,
			schedule.KeepDaily, schedule.KeepWeekly, schedule.Paused}
		slices.SortFunc(tokens, func(a, b kv.AccessToken) int { return strings.Compare(a.Machine, b.Machine) })
		for _, token := range tokens {
			got = append(got, token.Machine)
		}
		if diff := cmp.Diff([]any{uint32(machine.ServingLevel), "b", "b", 120 * time.Hour, 9, 2, false, "n1", "n2"}, got); diff != "" {
			t.Errorf("replay %v (-want +got):\n%s", replay, diff)
		}
	}
}

// TestOpenDirectoryWithQuotas opens a data directory with the optional sections of the state
// format 7.
func TestOpenDirectoryWithQuotas(t *testing.T) {
	t.Parallel()
	for _, replay := range []bool{false, true} {
		dir := t.TempDir()
		extract(t, filepath.Join("testdata", "level3-teams.tar.gz"), dir)
		if replay {
			if err := os.Remove(filepath.Join(dir, "d", "snap", "000000000000000a.snap")); err != nil {
				t.Fatal(err)
			}
		}
		n := open(t, filepath.Join(dir, "d"))
		quotas, quotaErr := n.rules.Quotas(t.Context())
		schema, schemaErr := n.rules.Schema(t.Context(), "a/")
		tokens, _, err := n.AccessTokens(t.Context())
		if err = errors.Join(err, quotaErr, schemaErr); err != nil {
			t.Fatal(err)
		}
		want := []any{
			[]kv.Quota{{Prefix: "a/", MaxBytes: 1024, MaxKeys: 5, Bytes: 8, Keys: 1}}, `{"properties":{"port":{"type":"integer"}}}`,
			kv.TokenLimits{Rate: 10, Watches: 20, Leases: 30, Suspended: true}, true,
		}
		got := []any{quotas, strings.TrimSpace(schema.Document), tokens[0].Limits, n.machine.Settings().ProtectLeases}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("replay %v (-want +got):\n%s", replay, diff)
		}
	}
}

// TestOpenDataAfterRotation opens directories and backups of the state formats 7 and 8. Their
// clusters have a token with a TTL, and have replaced their keys. The key b is newer than the
// backup.
func TestOpenDataAfterRotation(t *testing.T) {
	t.Parallel()
	for name, level := range map[string]uint32{"44bcdec4": 3, "level4": 4} {
		dir := t.TempDir()
		extract(t, filepath.Join("testdata", name+".tar.gz"), dir)
		data, err := os.ReadFile(filepath.Join(dir, "file.backup"))
		checkErr(t, "read the backup", err, nil)
		_, err = backup.Restore(filepath.Join(dir, "restored"), bytes.NewReader(data), backup.Plan{})
		checkErr(t, "restore", err, nil)
		for sub, last := range map[string][2]string{"d": {"b", "2"}, "restored": {"a", "1"}} {
			n := open(t, filepath.Join(dir, sub), func(c *Config) {
				addr := loopback.For(t)
				c.Name, c.PeerAddr, c.Peers = "n1", addr, map[string]string{"n1": addr}
			})
			checkValue(t, n, last[0], last[1])
			dated := func() bool {
				tables := n.machine.AuthTables()
				return tables.Deadline(tables.AccessTokens()[1].ID.Mark()) != 0
			}
			if hasRetired := len(n.machine.RetiredKeys()) == 2; hasRetired != (level == 4) {
				t.Errorf("%s, %s: got the retired keys %x", name, sub, n.machine.RetiredKeys())
			}
			poll.Until(t, "the token has a deadline", dated)
		}
	}
}

// TestOpenDirectoryWithAllSections opens directories and backups of released versions. They have
// data in each section of the state format 8, except for unfinished uploads. The key b is newer
// than the backup.
func TestOpenDirectoryWithAllSections(t *testing.T) {
	t.Parallel()
	for _, release := range []struct {
		version, commit string
		level           uint32
	}{
		{version: "0.4.0", commit: "bdbc6257", level: 4},
		{version: "0.5.0", commit: "f068fbe3", level: 4},
		{version: "0.6.0", commit: "72494a3f", level: 4},
		{version: "0.7.0", commit: "8b62ebde", level: 5},
	} {
		t.Run(release.version, func(t *testing.T) {
			t.Parallel()
			checkArchiveWithAllSections(t, release.commit, release.level)
		})
	}
}

// checkArchiveWithAllSections opens the directory and restores the backup of a released commit.
func checkArchiveWithAllSections(t *testing.T, commit string, level uint32) {
	t.Helper()
	dir := t.TempDir()
	extract(t, filepath.Join("testdata", commit+".tar.gz"), dir)
	checkAllSections(t, filepath.Join(dir, "d", "snap"), level)
	data, err := os.ReadFile(filepath.Join(dir, "file.backup"))
	checkErr(t, "read the backup", err, nil)
	_, err = backup.Restore(filepath.Join(dir, "restored"), bytes.NewReader(data), backup.Plan{})
	checkErr(t, "restore", err, nil)
	withPeers := func(c *Config) {
		addr := loopback.For(t)
		c.Name, c.PeerAddr, c.Peers = "n1", addr, map[string]string{"n1": addr}
	}
	checkValue(t, open(t, filepath.Join(dir, "restored"), withPeers), "app/port", "80")

	n := open(t, filepath.Join(dir, "d"), withPeers)
	checkValue(t, n, "b", "2")
	page := historyOf(t.Context(), t, n, kv.HistoryQuery{})
	if !slices.ContainsFunc(page.Records, func(r kv.HistoryRecord) bool { return r.Author.Message == "first port" }) || len(page.Gaps) > 0 {
		t.Errorf("the history has the gaps %v and the records %+v, want the message of a put", page.Gaps, page.Records)
	}
	poll.Until(t, "the events of the released version are loaded", func() bool {
		d, _ := n.doctor.Diagnose(t.Context(), kv.DiagnosisRequest{Since: math.MaxInt64})
		return slices.ContainsFunc(d.Events, func(e kv.ClusterEvent) bool { return strings.HasPrefix(e.Text, "cluster formed") })
	})
}

// TestReleasedEndRecord checks that this version understands the file wal/end of version 0.5.0.
// A successful start does not show this, because a member ignores an invalid record.
func TestReleasedEndRecord(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	extract(t, filepath.Join("testdata", "f068fbe3.tar.gz"), dir)
	dir = filepath.Join(dir, "d", "wal")
	report, err := wal.Verify(vfs.OS(), dir)
	if err != nil {
		t.Fatal(err)
	}
	// Replace the second half of the log with zeros. Only the end record reveals this loss.
	segment := report.Segments[0]
	const sector = 512
	checkErr(t, "shorten the segment", os.Truncate(segment.File, segment.Used/2/sector*sector), nil)
	checkErr(t, "extend the segment", os.Truncate(segment.File, segment.Size), nil)
	_, err = wal.Verify(vfs.OS(), dir)
	if _, ok := errors.AsType[*wal.CorruptError](err); !ok {
		t.Errorf("Verify returned %v, want damage", err)
	}
	checkErr(t, "remove the end record", os.Remove(filepath.Join(dir, "end")), nil)
	_, err = wal.Verify(vfs.OS(), dir)
	checkErr(t, "verify without the end record", err, nil)
}

// TestReleasedRevocationRecords checks that this version finds the record of a root token that
// version 0.6.0 has revoked. Without it, a restore could bring the token back.
func TestReleasedRevocationRecords(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	extract(t, filepath.Join("testdata", "72494a3f.tar.gz"), dir)
	n := open(t, filepath.Join(dir, "d"), func(c *Config) {
		addr := loopback.For(t)
		c.Name, c.PeerAddr, c.Peers = "n1", addr, map[string]string{"n1": addr}
	})
	former := kv.TokenID{0xa3, 0x90, 0xfc, 0x07, 0x53, 0x5b, 0x13, 0xcb}
	checkValue(t, n, revokedkey.Of(former), "")
}

// TestReleasedRestoredDirectory opens a directory into which version 0.7.0 has restored a backup.
// Its file "member" must remain, because it keeps etcd from starting there.
func TestReleasedRestoredDirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	extract(t, filepath.Join("testdata", "8b62ebde.tar.gz"), dir)
	dir = filepath.Join(dir, "guarded")
	n := open(t, dir, func(c *Config) {
		addr := loopback.For(t)
		c.Name, c.PeerAddr, c.Peers = "n1", addr, map[string]string{"n1": addr}
	})
	checkValue(t, n, "app/port", "80")
	if info, err := os.Stat(filepath.Join(dir, backup.EtcdDir)); err != nil || !info.Mode().IsRegular() {
		t.Errorf("got %v and the error %v, want a plain file", info, err)
	}
}

// checkAllSections checks the newest snapshot in dir without a member, in which credentials would
// expire. For a rollback, this version must also write the same bytes.
func checkAllSections(t *testing.T, dir string, level uint32) {
	t.Helper()
	store, err := snapshot.Open(vfs.OS(), dir, snapshot.Options{})
	checkErr(t, "open the snapshots", err, nil)
	r, err := store.Open(store.List()[0].Index)
	checkErr(t, "open the snapshot", err, nil)
	stored, err := io.ReadAll(r)
	checkErr(t, "read", errors.Join(err, r.Close()), nil)
	m := machine.New(machine.Options{})
	defer m.Close()
	checkErr(t, "restore", m.Restore(bytes.NewReader(stored)), nil)

	tables := m.AuthTables()
	ci := tables.AccessTokens()[slices.IndexFunc(tables.AccessTokens(), func(a kv.AccessToken) bool { return a.Name == "ci" })]
	for section, found := range map[string]bool{
		"version":     bytes.HasPrefix(stored, []byte("CONCORDM\x08")),
		"config":      m.ClusterLevel() == level && len(m.Members()) == 1,
		"history":     m.RevisionAt(m.Status().Time) > 1,
		"leases":      m.LeaseStats().Live == 1,
		"auth":        slices.Contains(tables.Users(), "alice"),
		"callers":     m.Settings().ProtectLeases && ci.Limits == kv.TokenLimits{Rate: 10, Watches: 20, Leases: 30},
		"journal":     m.History().Enabled,
		"backups":     m.BackupSchedule().KeepDaily == 9,
		"quotas":      len(m.Quotas()) == 1,
		"schemas":     m.Schemas().Get("app/") != nil,
		"ended":       tables.Deadline(ci.ID.Mark()) != 0 && len(m.RetiredKeys()) == 2,
		"credentials": len(tables.ExpiredTokens()) == 1,
		"secret keys": slices.Equal(m.SecretKeys().Prefixes, []string{"app/secret/"}),
		"trust":       len(tables.Issuers()) == 1 && len(tables.Rules()) == 1,
	} {
		if !found {
			t.Errorf("the section %q lacks its data", section)
		}
	}
	write, release := m.Snapshot()
	defer release()
	var written bytes.Buffer
	checkErr(t, "write", write(&written), nil)
	if !bytes.Equal(written.Bytes(), stored) {
		t.Errorf("this version writes the state as\n%q, want\n%q", written.Bytes(), stored)
	}
}

// checkReleasedData opens the member in dir and compares its data with what was written. many is
// the number of keys with the prefix many/, and more contains keys that only some directories have.
func checkReleasedData(t *testing.T, dir string, many int, port string, more ...string) {
	t.Helper()
	n := open(t, dir)
	defer n.Close()
	ctx := t.Context()
	want := map[string]string{
		"binary/key": "\x00\xff\x80bytes\n", "config/port": port, "empty": "", "leased/a": "1", "ttl/year": "x", "unicode/käse ☃": "Grüße",
	}
	for _, key := range more {
		want[key] = "yes"
	}
	for i := 200 - many; i < 200; i++ {
		want[fmt.Sprintf("many/%d", i)] = fmt.Sprintf("value-%d", i)
	}
	all, err := n.Range(ctx, kv.Range{Key: []byte{0}, End: []byte{0}})
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]string{}
	for _, k := range all.KVs {
		got[string(k.Key)] = string(k.Value)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("keys (-want +got):\n%s", diff)
	}
	old, err := n.Range(ctx, kv.Range{Key: []byte("config/port"), Revision: 2})
	if err != nil || len(old.KVs) != 1 || string(old.KVs[0].Value) != "80" {
		t.Errorf("config/port at revision 2: %+v, %v; want 80", old.KVs, err)
	}
	leases, err := n.Leases(ctx)
	if err != nil || len(leases.IDs) != 1 {
		t.Fatalf("leases: %v, %v; want one", leases.IDs, err)
	}
	if l, err := n.TimeToLive(ctx, leases.IDs[0], true); err != nil || len(l.Keys) != 1 || string(l.Keys[0]) != "leased/a" {
		t.Errorf("lease: %+v, %v; want one with the key leased/a", l, err)
	}
	user, _, err := n.User(ctx, "alice")
	if diff := cmp.Diff([]string{"reader"}, user.Roles); diff != "" || err != nil {
		t.Errorf("roles of alice: %v (-want +got):\n%s", err, diff)
	}
	role, _, err := n.AuthRole(ctx, "reader")
	wantPermission := []kv.Permission{{Access: kv.ReadAccess, Key: []byte("config/"), End: []byte("config0")}}
	if diff := cmp.Diff(wantPermission, role.Permissions); diff != "" || err != nil {
		t.Errorf("permissions of reader: %v (-want +got):\n%s", err, diff)
	}
	tokens, _, err := n.AccessTokens(ctx)
	if err != nil || len(tokens) != 1 || tokens[0].Name != "ci" {
		t.Errorf("access tokens: %+v, %v; want one with the name ci", tokens, err)
	}
	settings := Settings{Retention: 240 * time.Hour, HistoryBytes: 64 << 20, Autopilot: true, Voters: n.Settings().Voters, DeadAfter: 7 * time.Minute}
	if diff := cmp.Diff(settings, n.Settings()); diff != "" {
		t.Errorf("settings (-want +got):\n%s", diff)
	}
	put, err := n.Put(ctx, "config/port", port)
	if err != nil || put.Revision <= all.Revision {
		t.Errorf("put: revision %d, %v; want a revision after %d", put.Revision, err, all.Revision)
	}
}

// extract unpacks a tar.gz archive of directories and files.
func extract(t *testing.T, archive, dir string) {
	t.Helper()
	file, err := os.Open(archive)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	unzipped, err := gzip.NewReader(file)
	if err != nil {
		t.Fatal(err)
	}
	for r := tar.NewReader(unzipped); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(dir, filepath.FromSlash(h.Name))
		if h.Typeflag == tar.TypeDir {
			if err := os.MkdirAll(path, 0o700); err != nil {
				t.Fatal(err)
			}
			continue
		}
		out, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.Copy(out, r); err != nil {
			t.Fatal(err)
		}
		if err := out.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
