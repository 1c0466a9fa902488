package stored

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/schema"
	"github.com/concord-kv/concord/service"
)

// century is the TTL and the retention in the samples.
const century = 876000 * time.Hour

// keysOfBackup returns the keys that the file backup has.
func keysOfBackup() map[string]string {
	return map[string]string{
		"app/greeting": "Grüße ☃",
		"app/port":     "8080",
		"binary":       "\x00\xff\x80\n",
		"deleted-late": "x",
		"empty":        "",
		"with-lease":   "x",
		"with-ttl":     "x",
	}
}

// finalKeys returns the keys after the three writes that follow the file backup.
func finalKeys() map[string]string {
	keys := keysOfBackup()
	keys["app/port"] = "9090"
	delete(keys, "deleted-late")
	keys["late"] = "x"
	return keys
}

func TestDataDirectory(t *testing.T) {
	forReleases(t, firstRelease, func(t *testing.T, r release, dir string) {
		// The second start reads what the first one has added to the old files.
		for _, start := range []string{"first start", "second start"} {
			t.Run(start, func(t *testing.T) {
				n := open(t, filepath.Join(dir, "data"))
				checkContent(t, n, r, dir, finalKeys())
				checkOldRevision(t, n)
				if r.since(firstHistory) {
					checkHistory(t, n)
				}
			})
		}
	})
}

func TestBackupFile(t *testing.T) {
	forReleases(t, firstRelease, func(t *testing.T, r release, dir string) {
		run(t, dir, "backup", "restore", "file.backup", "--data-dir", "restored", "--name", "n1")
		checkContent(t, open(t, filepath.Join(dir, "restored")), r, dir, keysOfBackup())
	})
}

func TestScheduledBackups(t *testing.T) {
	forReleases(t, firstSchedule, func(t *testing.T, r release, dir string) {
		run(t, dir, "backup", "verify", "scheduled")
		run(t, dir, "backup", "restore", "scheduled", "--data-dir", "restored", "--name", "n1")
		checkContent(t, open(t, filepath.Join(dir, "restored")), r, dir, finalKeys())
	})
}

// open runs a member until the end of the test.
func open(t *testing.T, dir string) *concord.Node {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	logger := slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	n, err := concord.Open(ctx, dir, concord.Name("n1"), concord.Schemas(schema.Compile), concord.Logger(logger))
	must(t, err)
	t.Cleanup(func() { must(t, n.Close()) })
	must(t, n.Ready(ctx))
	return n
}

// checkContent compares the state of a member with what write-samples.sh has written.
func checkContent(t *testing.T, n *concord.Node, r release, dir string, keys map[string]string) {
	checkKeys(t, n, keys)
	checkExpiries(t, n)
	checkUsers(t, n)
	checkTokens(t, n, dir)
	equal(t, "retention", n.Settings().Retention, century)
	if r.since(firstServices) {
		checkService(t, n)
	}
	if r.since(firstQueues) {
		checkQueue(t, n)
	}
	if r.since(firstRules) {
		checkRules(t, n)
	}
	checkWrite(t, n)
}

func checkKeys(t *testing.T, n *concord.Node, want map[string]string) {
	all, err := n.Range(t.Context(), kv.Range{Key: []byte{0}, End: []byte{0}})
	must(t, err)
	got := map[string]string{}
	for _, k := range all.KVs {
		key := string(k.Key)
		hasOwnCheck := strings.HasPrefix(key, "_concord/") || strings.HasPrefix(key, "mail/")
		if !hasOwnCheck {
			got[key] = string(k.Value)
		}
	}
	equal(t, "keys", got, want)
}

func checkExpiries(t *testing.T, n *concord.Node) {
	k, err := n.Get(t.Context(), "with-ttl", kv.Strong)
	must(t, err)
	checkExpiry(t, n, "the key with-ttl", k.Expires)

	lease, err := n.TimeToLive(t.Context(), 0xa1, true)
	must(t, err)
	equal(t, "TTL of the lease", lease.TTL, century)
	equal(t, "keys of the lease", lease.Keys, [][]byte{[]byte("with-lease")})
}

// checkExpiry checks an expiry that was set with the TTL century. The time that is left can depend
// on the age of the sample.
func checkExpiry(t *testing.T, n *concord.Node, what string, expires kv.Time) {
	t.Helper()
	left := time.Duration(expires-n.Status().Time) * time.Millisecond
	if left < century/10 || left > century {
		t.Errorf("%s expires in %v, want the rest of %v", what, left, century)
	}
}

func checkUsers(t *testing.T, n *concord.Node) {
	ctx, admin := t.Context(), n.Admin()
	equal(t, "authentication is enabled", admin.Auth().Enabled, true)
	users, _, err := admin.Users(ctx)
	must(t, err)
	equal(t, "users", users, []string{"alice", "root"})
	alice, _, err := admin.User(ctx, "alice")
	must(t, err)
	equal(t, "roles of alice", alice.Roles, []string{"reader"})
	if _, err := admin.CheckPassword(ctx, "alice", "alice-password"); err != nil {
		t.Errorf("check the password of alice: %v", err)
	}
	reader, _, err := admin.AuthRole(ctx, "reader")
	must(t, err)
	want := []kv.Permission{{Access: kv.ReadAccess, Key: []byte("app/"), End: []byte("app0")}}
	equal(t, "permissions of reader", reader.Permissions, want)
}

func checkTokens(t *testing.T, n *concord.Node, dir string) {
	tokens, _, err := n.Admin().AccessTokens(t.Context())
	must(t, err)
	roles := map[string][]string{}
	for _, token := range tokens {
		roles[token.Name] = token.Roles
		if token.Name == "ci" {
			checkExpiry(t, n, "the token ci", token.Expires)
		}
	}
	equal(t, "roles of the tokens", roles, map[string][]string{"admin": {"root"}, "ci": {"reader"}})

	for _, read := range []struct {
		token, key string
		want       error
	}{
		{token: "admin", key: "binary"},
		{token: "ci", key: "app/port"},
		{token: "ci", key: "binary", want: kv.ErrPermissionDenied},
		{token: "revoked", key: "app/port", want: kv.ErrInvalidAuthToken},
	} {
		secret := strings.TrimSpace(readFile(t, dir, "tokens", read.token))
		_, err := n.Get(concord.WithToken(t.Context(), secret), read.key, kv.Strong)
		if !errors.Is(err, read.want) {
			t.Errorf("read %s with the token %s: got %v, want %v", read.key, read.token, err, read.want)
		}
	}
}

func checkService(t *testing.T, n *concord.Node) {
	web, err := service.Lookup(t.Context(), n, "web")
	must(t, err)
	for i := range web.Instances {
		web.Instances[i].Since = time.Time{}
	}
	equal(t, "instances", web.Instances, []service.Instance{{
		Service: "web",
		ID:      "web-1",
		Address: "192.0.2.1",
		Port:    80,
		Tags:    []string{"blue"},
		Meta:    map[string]string{"zone": "a"},
		Weight:  3,
		State:   service.Up,
	}})
}

func checkQueue(t *testing.T, n *concord.Node) {
	var jobs []string
	for job, err := range coord.NewQueue(n, "mail").Jobs(t.Context()) {
		must(t, err)
		jobs = append(jobs, string(job.Data))
	}
	equal(t, "jobs", jobs, []string{"first", "second"})
}

func checkRules(t *testing.T, n *concord.Node) {
	quotas, err := n.Capabilities().Quotas.Quotas(t.Context())
	must(t, err)
	equal(t, "quotas", quotas, []kv.Quota{{Prefix: "app/", MaxBytes: 1024, MaxKeys: 5, Bytes: 35, Keys: 2}})

	s, err := n.Capabilities().Schemas.Schema(t.Context(), "app/")
	must(t, err)
	equal(t, "schema", strings.TrimSpace(s.Document), `{"properties":{"port":{"type":"integer"}}}`)
	if _, err := n.Put(t.Context(), "app/port", "http"); !errors.Is(err, kv.ErrSchemaViolation) {
		t.Errorf("put a text as the port: got %v, want a violation of the schema", err)
	}
}

// checkWrite checks that the member accepts writes. It leaves the keys as they were.
func checkWrite(t *testing.T, n *concord.Node) {
	before := n.Status().Revision
	put, err := n.Put(t.Context(), "new", "x")
	must(t, err)
	if put.Revision <= before {
		t.Errorf("a put has the revision %d, want more than %d", put.Revision, before)
	}
	_, err = n.Delete(t.Context(), "new")
	must(t, err)
}

func checkOldRevision(t *testing.T, n *concord.Node) {
	port, err := n.Get(t.Context(), "app/port", kv.Strong)
	must(t, err)
	equal(t, "version of app/port", port.Version, 3)
	first, err := n.Range(t.Context(), kv.Range{Key: port.Key, Revision: port.CreateRevision})
	must(t, err)
	if len(first.KVs) != 1 || string(first.KVs[0].Value) != "80" {
		t.Errorf("app/port at revision %d is %+v, want 80", port.CreateRevision, first.KVs)
	}
}

func checkHistory(t *testing.T, n *concord.Node) {
	page, err := n.History().Records(t.Context(), kv.HistoryQuery{Key: []byte("app/port")})
	must(t, err)
	var got []string
	for _, record := range slices.Backward(page.Records) {
		for _, change := range record.Changes {
			got = append(got, fmt.Sprintf("%s %q", change.New.Value, record.Author.Message))
		}
	}
	equal(t, "history of app/port", got, []string{`80 "first port"`, `8080 ""`, `9090 ""`})
	equal(t, "gaps of the history", len(page.Gaps), 0)
}
